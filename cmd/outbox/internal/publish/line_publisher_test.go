package publish

import (
	"bytes"
	"context"
	"errors"
	"io"
	"net"
	"strings"
	"testing"

	"github.com/jackc/pgx/v5"
	"github.com/jackc/pgx/v5/pgconn"

	"github.com/outbox/outbox/cmd/outbox/internal/cli"
	"github.com/outbox/outbox/internal/testrig/pgtest"
)

func TestMain(m *testing.M) { pgtest.Main(m) }

// losesCommit is a connection that breaks when the response to COMMIT arrives.
type losesCommit struct{ net.Conn }

func (c losesCommit) Read(p []byte) (int, error) {
	n, err := c.Conn.Read(p)
	if bytes.Contains(p[:n], []byte("COMMIT\x00")) {
		return 0, io.EOF
	}
	return n, err
}

func TestLostCommitIsUnconfirmed(t *testing.T) {
	t.Parallel()
	db := pgtest.Database(t)
	cfg := db.Pool.Config().ConnConfig
	cfg.AfterNetConnect = func(_ context.Context, _ *pgconn.Config, conn net.Conn) (net.Conn, error) {
		return losesCommit{conn}, nil
	}
	conn, err := pgx.ConnectConfig(t.Context(), cfg)
	if err != nil {
		t.Fatal(err)
	}
	defer conn.Close(t.Context())

	app := &cli.App{}
	app.Stdin = strings.NewReader(eventLines(3))
	err = publishLines(t.Context(), app, conn)
	if !errors.Is(err, errUnconfirmed) {
		t.Errorf("the outcome is not reported as unknown: %v", err)
	}
	var published int
	err = db.Pool.QueryRow(t.Context(), "SELECT count(*) FROM events.outbox").Scan(&published)
	if err != nil || published != 3 {
		t.Errorf("%d events are published (%v), want 3", published, err)
	}
}
