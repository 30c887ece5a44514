package admin_test

import (
	"bytes"
	"context"
	"errors"
	"io"
	"net"
	"testing"

	"github.com/jackc/pgx/v5"
	"github.com/jackc/pgx/v5/pgconn"

	"github.com/outbox/outbox/admin"
	"github.com/outbox/outbox/internal/testrig/pgtest"
)

// breaksAtCommit is a connection that breaks when the response to COMMIT arrives.
type breaksAtCommit struct{ net.Conn }

func (c breaksAtCommit) Read(p []byte) (int, error) {
	n, err := c.Conn.Read(p)
	if bytes.Contains(p[:n], []byte("COMMIT\x00")) {
		return 0, io.EOF
	}
	return n, err
}

func TestConnectionBreaksAtCommit(t *testing.T) {
	t.Parallel()
	db := pgtest.Database(t)
	dead := addEvent(t, db, 1, isDead)
	config := db.Pool.Config().ConnConfig
	config.AfterNetConnect = func(_ context.Context, _ *pgconn.Config, conn net.Conn) (net.Conn, error) {
		return breaksAtCommit{conn}, nil
	}
	conn, err := pgx.ConnectConfig(t.Context(), config)
	if err != nil {
		t.Fatal(err)
	}
	defer conn.Close(t.Context())

	_, err = admin.Retry(t.Context(), conn, wholeEvents(dead), admin.Order{})
	if !errors.Is(err, admin.ErrCommitUnknown) {
		t.Errorf("%v, want ErrCommitUnknown", err)
	}
	if got := eventStates(t, db)[dead]; got != admin.Retrying {
		t.Errorf("the event's state is %s, want the retry to be committed", got)
	}
}
