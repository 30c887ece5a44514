package session

import (
	"context"
	"net"
	"os"
	"strings"
	"sync"
	"sync/atomic"
	"testing"
	"testing/synctest"
	"time"

	"github.com/jackc/pgx/v5"
	"github.com/jackc/pgx/v5/pgconn"
	"github.com/jackc/pgx/v5/pgxpool"

	"github.com/outbox/outbox/internal/lab/testrig/expect"
	"github.com/outbox/outbox/internal/lab/testrig/pgtest"
	"github.com/outbox/outbox/internal/lib/pause"
	"github.com/outbox/outbox/internal/pg/pgsession"
)

func TestMain(m *testing.M) { pgtest.Main(m) }

// never is a latency that no timeout tolerates.
const never = 2 * time.Minute

// owner is a session on a real server, in simulated time. That time stands still while a goroutine
// waits for the server, so a statement takes exactly the latency of its [wire].
type owner struct {
	*Session
	t      *testing.T
	db     *pgtest.DB    // Its pool belongs to real time, so use side instead.
	side   *pgxpool.Pool // for the watchdog, and for the test's own statements
	wire   *wire
	faults pgtest.Faults
	slow   chan error // the calls of onSlow
}

// simulate runs a subtest with an owner whose watchdog has not started.
func simulate(t *testing.T, db *pgtest.DB, name string, test func(*testing.T, *owner)) {
	t.Run(name, func(t *testing.T) {
		synctest.Test(t, func(t *testing.T) {
			time.Sleep(time.Until(epoch) + time.Hour) // Simulated time begins in the year 2000.
			pool, err := pgxpool.NewWithConfig(t.Context(), db.Pool.Config())
			expect.NoError(t, err)
			t.Cleanup(pool.Close)
			o := &owner{t: t, db: db, side: pool, slow: make(chan error, 1000)}
			o.wire = o.connect()
			o.Session = New(o.wire.conn, o.wire.pid, pool, func(err error) { o.slow <- err })
			test(t, o)
		})
	})
}

func (o *owner) watch() { o.t.Cleanup(o.StartWatchdog(context.Background())) }

// run runs sql as a statement named "fetch", in one round trip.
func (o *owner) run(sql string) error {
	return o.Run(o.t.Context(), "fetch", func(ctx context.Context) error {
		_, err := o.Pinned.Exec(ctx, sql)
		return err
	})
}

// ask returns the result of a query in another session.
func (o *owner) ask(query string, pid int32) (result string) {
	o.t.Helper()
	expect.NoError(o.t, o.side.QueryRow(o.t.Context(), "SELECT ("+query+")::text", pid).Scan(&result))
	return result
}

func (o *owner) connect() *wire {
	w := &wire{interrupted: make(chan struct{}, 1)}
	config := o.db.Pool.Config().ConnConfig
	config.Tracer = &o.faults
	config.AfterNetConnect = func(_ context.Context, _ *pgconn.Config, socket net.Conn) (net.Conn, error) {
		w.Conn = socket
		return w, nil
	}
	conn, err := pgx.ConnectConfig(o.t.Context(), pgsession.Config(config, "owner"))
	expect.NoError(o.t, err)
	o.t.Cleanup(func() { _ = w.Conn.Close() })
	w.conn = conn
	w.pid = int32(conn.PgConn().PID())
	return w
}

// wire is the socket of conn. It records requests, and delays responses.
type wire struct {
	net.Conn
	conn *pgx.Conn
	pid  int32

	keepsSession atomic.Bool // like a pooler, it does not tell the server that the client has left
	latency      atomic.Int64
	requested    atomic.Bool // the next read begins a response
	interrupted  chan struct{}

	mu   sync.Mutex
	sent strings.Builder
}

// These are messages of PostgreSQL's protocol.
const (
	syncMessage      = "S\x00\x00\x00\x04"
	terminateMessage = "X\x00\x00\x00\x04"
)

func (w *wire) delay(latency time.Duration) { w.latency.Store(int64(latency)) }

// count returns how often text was sent.
func (w *wire) count(text string) int {
	w.mu.Lock()
	defer w.mu.Unlock()
	return strings.Count(w.sent.String(), text)
}

func (w *wire) Write(p []byte) (int, error) {
	w.mu.Lock()
	defer w.mu.Unlock()
	w.sent.Write(p)
	leaves := string(p) == terminateMessage
	w.requested.Store(!leaves)
	if leaves && w.keepsSession.Load() {
		return len(p), nil
	}
	return w.Conn.Write(p)
}

func (w *wire) Read(p []byte) (int, error) {
	n, err := w.Conn.Read(p)
	begins := w.requested.Swap(false)
	latency := time.Duration(w.latency.Load())
	if !begins || latency == 0 {
		return n, err
	}
	select {
	case <-time.After(latency):
		return n, err
	case <-w.interrupted:
		return 0, os.ErrDeadlineExceeded
	}
}

func (w *wire) SetDeadline(deadline time.Time) error {
	if !deadline.IsZero() && time.Until(deadline) <= 0 {
		defer pause.Signal(w.interrupted)
	}
	return w.Conn.SetDeadline(deadline)
}

func (w *wire) Close() error {
	if w.keepsSession.Load() {
		return nil
	}
	return w.Conn.Close()
}

// pass lets simulated time pass, and waits for all that is then due.
func pass(d time.Duration) {
	time.Sleep(d)
	synctest.Wait()
}
