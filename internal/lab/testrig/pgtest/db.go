package pgtest

import (
	"bytes"
	"context"
	"io"
	"net"
	"net/url"
	"strings"
	"testing"
	"time"

	"github.com/jackc/pgx/v5"
	"github.com/jackc/pgx/v5/pgconn"

	"github.com/outbox/outbox/internal/lab/testrig/netcut"
	"github.com/outbox/outbox/internal/tempdb/testdb"
)

// closeTimeout is how long closing a connection may take.
const closeTimeout = 5 * time.Second

// DB is a test's own database. Its URL always has a query, so a test can append "&name=value".
type DB struct{ *testdb.DB }

// newDB adds libpq's default sslmode to a URL without one, because other drivers have other
// defaults.
func newDB(t testing.TB, db *testdb.DB) *DB {
	t.Helper()
	u, err := url.Parse(db.URL)
	if err != nil {
		t.Fatalf("pgtest: %v", err)
	}
	if !u.Query().Has("sslmode") {
		u.RawQuery = strings.TrimPrefix(u.RawQuery+"&sslmode=prefer", "&")
	}
	db.URL = u.String()
	return &DB{db}
}

// Connect opens a dedicated connection, which is closed when the test ends.
func (d *DB) Connect(t testing.TB) *pgx.Conn {
	t.Helper()
	return d.connect(t, func(conn net.Conn) net.Conn { return conn })
}

// ConnectUntilCommit is like [DB.Connect], but the connection breaks when the response to a COMMIT
// arrives. The transaction is committed, and the client cannot know that.
func (d *DB) ConnectUntilCommit(t testing.TB) *pgx.Conn {
	t.Helper()
	return d.connect(t, func(conn net.Conn) net.Conn { return breaksAtCommit{conn} })
}

type breaksAtCommit struct{ net.Conn }

func (c breaksAtCommit) Read(p []byte) (int, error) {
	n, err := c.Conn.Read(p)
	if bytes.Contains(p[:n], []byte("COMMIT\x00")) {
		return 0, io.EOF
	}
	return n, err
}

func (d *DB) connect(t testing.TB, wrap func(net.Conn) net.Conn) *pgx.Conn {
	t.Helper()
	config, err := pgx.ParseConfig(d.URL)
	if err != nil {
		t.Fatalf("pgtest: %v", err)
	}
	config.AfterNetConnect = func(_ context.Context, _ *pgconn.Config, conn net.Conn) (net.Conn, error) {
		return wrap(conn), nil
	}
	conn, err := pgx.ConnectConfig(t.Context(), config)
	if err != nil {
		t.Fatalf("pgtest: connect: %v", err)
	}
	t.Cleanup(func() {
		ctx, cancel := context.WithTimeout(context.Background(), closeTimeout)
		defer cancel()
		_ = conn.Close(ctx) // the test may have broken the connection on purpose
	})
	return conn
}

// Proxy starts a proxy to the server, with which a test can cut connections. See [DB.Through].
func (d *DB) Proxy(t testing.TB) *netcut.Proxy {
	t.Helper()
	config, err := pgconn.ParseConfig(d.URL)
	if err != nil {
		t.Fatalf("pgtest: proxy: %v", err)
	}
	network, address := pgconn.NetworkAddress(config.Host, config.Port)
	return netcut.New(t, network, address)
}

// Through returns a URL that connects to the database through p.
func (d *DB) Through(t testing.TB, p *netcut.Proxy) string {
	t.Helper()
	u, err := url.Parse(d.URL)
	if err != nil {
		t.Fatalf("pgtest: through proxy: %v", err)
	}
	q := u.Query()
	q.Del("host")
	q.Del("port")
	u.Host = p.Addr()
	u.RawQuery = q.Encode()
	return u.String()
}

// ClockAhead returns a URL for sessions whose clock_timestamp() is ahead of the machine's clock by
// an interval such as "10 minutes".
func (d *DB) ClockAhead(t testing.TB, by string) string {
	t.Helper()
	_, err := d.Pool.Exec(t.Context(), `CREATE SCHEMA fast; CREATE FUNCTION fast.clock_timestamp() RETURNS timestamptz
		LANGUAGE sql AS $$ SELECT pg_catalog.clock_timestamp() + interval '`+by+`' $$`)
	if err != nil {
		t.Fatalf("pgtest: clock: %v", err)
	}
	u, err := url.Parse(d.URL)
	if err != nil {
		t.Fatalf("pgtest: clock: %v", err)
	}
	q := u.Query()
	q.Set("search_path", "fast,pg_catalog")
	u.RawQuery = q.Encode()
	return u.String()
}
