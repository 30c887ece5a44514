package peers

import (
	"context"
	"crypto/rand"
	"errors"
	"fmt"
	"net/url"
	"strings"
	"sync"
	"testing"
	"time"

	"github.com/jackc/pgx/v5"
	"github.com/jackc/pgx/v5/pgxpool"

	"github.com/outbox/outbox/internal/lab/measure/benchserver"
)

// waitTimeout is the timeout for every unmeasured step, and for any wait for a consumer.
const waitTimeout = 2 * time.Minute

// shared is the server for all databases. Autovacuum stays on, because consumers that delete or
// update rows may rely on it.
var shared benchserver.Server

// warmServer prepares the server for measurements, once.
func warmServer(b *testing.B) {
	b.Helper()
	_, err := shared.Warm(b.Context())
	if err != nil {
		b.Fatal(err)
	}
	warmedUp.Do(func() {
		b.Run("warm-up", func(b *testing.B) { publishFlatOut(b, loneSubscriber, time.Second) })
	})
}

var warmedUp sync.Once

// adminURL returns the server's connection URL.
func adminURL() (*url.URL, error) {
	address, err := shared.Address()
	if err != nil {
		return nil, err
	}
	admin, err := url.Parse(address)
	if err != nil || !strings.HasPrefix(admin.Scheme, "postgres") {
		return nil, fmt.Errorf("%s: want a URL that begins with postgres://", benchserver.Variable)
	}
	return admin, nil
}

// database is a temporary database, with a pool for the benchmark's own queries.
type database struct {
	url  string
	pool *pgxpool.Pool
}

// newDatabase makes a database. It is dropped when the test ends.
func newDatabase(tb testing.TB) *database {
	tb.Helper()
	admin, err := adminURL()
	if err != nil {
		tb.Fatal(err)
	}
	name := "outbox_peers_" + strings.ToLower(rand.Text()[:8])
	execAt(tb, admin.String(), "CREATE DATABASE "+name)
	tb.Cleanup(func() { execAt(tb, admin.String(), "DROP DATABASE "+name+" WITH (FORCE)") })
	address := *admin
	address.Path = "/" + name
	own := withParameter(tb, address.String(), "application_name", ownSessions)
	own = withParameter(tb, own, trackParameter, "none")
	pool, err := pgxpool.New(tb.Context(), own)
	if err != nil {
		tb.Fatal(err)
	}
	tb.Cleanup(pool.Close)
	return &database{own, pool}
}

const (
	// ownSessions is the application_name of all sessions that belong to no consumer process.
	ownSessions = "bench"
	// trackParameter decides whether pg_stat_statements counts a session's statements.
	trackParameter = "pg_stat_statements.track"
)

// withParameter returns a connection URL with one parameter set.
func withParameter(tb testing.TB, address, name, value string) string {
	tb.Helper()
	parsed, err := url.Parse(address)
	if err != nil {
		tb.Fatal(err)
	}
	query := parsed.Query()
	query.Set(name, value)
	parsed.RawQuery = query.Encode()
	return parsed.String()
}

// execAt runs one statement on a new connection. It also works during test cleanup.
func execAt(tb testing.TB, address, sql string) {
	tb.Helper()
	ctx, cancel := context.WithTimeout(context.Background(), waitTimeout)
	defer cancel()
	err := execOnce(ctx, address, sql)
	if err != nil {
		tb.Fatal(err)
	}
}

func execOnce(ctx context.Context, address, sql string) error {
	conn, err := pgx.Connect(ctx, address)
	if err != nil {
		return err
	}
	_, err = conn.Exec(ctx, sql)
	return errors.Join(err, conn.Close(ctx))
}

// connect opens a new connection, which is closed when the test ends.
func (d *database) connect(tb testing.TB) *pgx.Conn {
	tb.Helper()
	return connectAt(tb, d.url)
}

func connectAt(tb testing.TB, address string) *pgx.Conn {
	tb.Helper()
	conn, err := pgx.Connect(tb.Context(), address)
	if err != nil {
		tb.Fatal(err)
	}
	tb.Cleanup(func() {
		ctx, cancel := context.WithTimeout(context.Background(), waitTimeout)
		defer cancel()
		_ = conn.Close(ctx) // its database may be gone
	})
	return conn
}
