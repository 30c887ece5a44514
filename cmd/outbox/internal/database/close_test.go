package database

import (
	"context"
	"testing"
	"time"

	"github.com/outbox/outbox/internal/lab/testrig/pgtest"
)

func TestMain(m *testing.M) { pgtest.Main(m) }

func TestCloseAwaitsTheCancelRequest(t *testing.T) {
	t.Parallel()
	db := pgtest.EmptyDatabase(t)
	conn := db.Connect(t)
	db.Exec(t, "CREATE TABLE locked ()")
	holder := db.Connect(t)
	if _, err := holder.Exec(t.Context(), "BEGIN; LOCK locked"); err != nil {
		t.Fatal(err)
	}
	ctx, interrupt := context.WithCancel(t.Context())
	waiting := conn.PgConn().Exec(ctx, "SELECT FROM locked")
	interrupt()
	if waiting.Close() == nil {
		t.Fatal("the statement has succeeded, want it interrupted")
	}

	closeAfterCancel(ctx, conn, time.Minute)
	select {
	case <-conn.PgConn().CleanupDone():
	default:
		t.Error("the cancel request is still under way")
	}
}
