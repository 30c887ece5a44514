package pgsession_test

import (
	"testing"
	"time"

	"github.com/jackc/pgx/v5"

	"github.com/outbox/outbox/internal/lab/testrig/pgtest"
	"github.com/outbox/outbox/internal/pg/pgsession"
)

func TestWaiting(t *testing.T) {
	t.Parallel()
	db := pgtest.Database(t)
	config, err := pgx.ParseConfig(db.URL)
	if err != nil {
		t.Fatal(err)
	}
	conn, err := pgx.ConnectConfig(t.Context(), pgsession.Config(config, "test"))
	if err != nil {
		t.Fatal(err)
	}
	t.Cleanup(func() { _ = conn.Close(t.Context()) })
	waiting := pgsession.Waiting(conn)
	if d := waiting(); d != 0 {
		t.Errorf("an idle session has been waiting for %s", d)
	}
	answered := make(chan error, 1)
	go func() {
		_, err := conn.Exec(t.Context(), "SELECT pg_sleep(0.2)")
		answered <- err
	}()
	longest := time.Duration(0)
	for done := false; !done; {
		select {
		case err := <-answered:
			if err != nil {
				t.Fatal(err)
			}
			done = true
		default:
			longest = max(longest, waiting())
			time.Sleep(time.Millisecond)
		}
	}
	if longest == 0 || waiting() != 0 {
		t.Errorf("waited %s during a statement, and %s after it", longest, waiting())
	}
}
