package partitionlock

import (
	"context"
	"crypto/rand"
	"fmt"
	"io"
	"strings"
	"testing"
	"testing/synctest"
	"time"

	"github.com/jackc/pgx/v5"
	"github.com/rs/zerolog"

	"github.com/outbox/outbox/internal/lab/testrig/expect"
	"github.com/outbox/outbox/internal/lab/testrig/pgtest"
	"github.com/outbox/outbox/internal/pg/pgnames"
	"github.com/outbox/outbox/internal/pg/pgsession"
	"github.com/outbox/outbox/poller/internal/session"
)

func TestMain(m *testing.M) { pgtest.Main(m) }

// group is a group of workers on a real server, in simulated time. That time stands still while a
// goroutine waits for the server.
type group struct {
	t    *testing.T
	db   *pgtest.DB // Its pool belongs to real time, so use side instead.
	side *pgx.Conn  // for the test's own statements; it listens for releases
	name string
}

// simulate runs a subtest with a group of its own.
func simulate(t *testing.T, db *pgtest.DB, name string, test func(*testing.T, *group)) {
	t.Run(name, func(t *testing.T) {
		present := time.Now()
		synctest.Test(t, func(t *testing.T) {
			time.Sleep(time.Until(present)) // A session is interrupted with a deadline in the real past.
			g := &group{t: t, db: db, side: db.Connect(t), name: newName()}
			g.exec("LISTEN " + pgx.Identifier{pgnames.OfGroup(pgnames.ReleaseChannel, g.name)}.Sanitize())
			test(t, g)
		})
	})
}

func newName() string { return "g" + strings.ToLower(rand.Text()) }

func (g *group) exec(sql string) {
	g.t.Helper()
	_, err := g.side.Exec(context.Background(), sql)
	expect.NoError(g.t, err)
}

// replace gives a built-in function another result, in the test's database and until the subtest
// ends.
func (g *group) replace(function, resultType, result string) {
	g.t.Helper()
	name, parameters, _ := strings.Cut(function, "(")
	g.exec(fmt.Sprintf(`ALTER FUNCTION %s RENAME TO replaced;
		CREATE FUNCTION pg_catalog.%[1]s RETURNS %s LANGUAGE sql AS $$ SELECT %s $$`, function, resultType, result))
	g.t.Cleanup(func() {
		g.exec(fmt.Sprintf("DROP FUNCTION %s; ALTER FUNCTION replaced(%s RENAME TO %s", function, parameters, name))
	})
}

// notified reports whether a release was announced since the last call.
func (g *group) notified() bool {
	g.exec("SELECT") // Pending notifications arrive before this response.
	ended, cancel := context.WithCancel(g.t.Context())
	cancel()
	notification, _ := g.side.WaitForNotification(ended)
	return notification != nil
}

// secondKeys returns those of the advisory locks with a first key that a session holds in a mode.
func (g *group) secondKeys(pid, firstKey int32, mode string) (keys []int32) {
	g.t.Helper()
	expect.NoError(g.t, g.side.QueryRow(g.t.Context(), `SELECT array_agg(objid::int ORDER BY objid) FROM pg_locks
		WHERE locktype = 'advisory' AND pid = $1 AND classid::int = $2 AND mode = $3`, pid, firstKey, mode).Scan(&keys))
	return keys
}

// mode is how a worker takes the group's lock.
type mode string

const (
	single  mode = "single"
	sharing mode = "sharing"
	pooled  mode = "pooled"
)

var modes = []mode{single, sharing, pooled}

// worker is an elector that records what it does.
type worker struct {
	*Elector
	pgtest.Faults
	t     *testing.T
	held  *Ownership
	conns []*pgx.Conn
	log   []string

	afterStatement func(*pgx.Conn)
}

func (g *group) worker(m mode) *worker {
	w := &worker{t: g.t, afterStatement: func(*pgx.Conn) {}}
	w.Elector = NewElector(Config{
		Connect:     func(ctx context.Context) (*pgx.Conn, error) { return w.connect(ctx, g.db, m) },
		Group:       g.name,
		Subscribers: []string{"mail", "ledger"},
		Program:     7,
		StandBy:     func(context.Context, *pgx.Conn) error { return nil },
		OnLockBusy:  func() {},
		Log: zerolog.New(io.Discard).Hook(zerolog.HookFunc(func(_ *zerolog.Event, level zerolog.Level, message string) {
			name, _, _ := strings.Cut(message, ":")
			w.log = append(w.log, level.String()+" "+name)
		})),
	})
	if m == sharing {
		w.Setup = w.Program
	}
	return w
}

// owner returns a worker that holds the lock.
func (g *group) owner(m mode) *worker {
	g.t.Helper()
	w := g.worker(m)
	w.expectToOwn(oneAttempt, "no other worker is in the way")
	return w
}

func (w *worker) connect(ctx context.Context, db *pgtest.DB, m mode) (conn *pgx.Conn, err error) {
	config := db.Pool.Config().ConnConfig
	config.Tracer = w
	if m == pooled {
		conn, err = pgsession.ConnectPooled(ctx, config)
	} else {
		conn, err = pgx.ConnectConfig(ctx, pgsession.Config(config, pgnames.OwnerRole(w.Destination)))
	}
	expect.NoError(w.t, err)
	w.t.Cleanup(func() { session.Close(ctx, conn) })
	w.conns = append(w.conns, conn)
	return conn, nil
}

func (w *worker) TraceQueryEnd(_ context.Context, conn *pgx.Conn, _ pgx.TraceQueryEndData) {
	w.afterStatement(conn)
}

// oneAttempt is too short for a second attempt to get the lock.
const oneAttempt = time.Millisecond

// acquire calls Acquire, and stops it after limit or at its first failure.
func (w *worker) acquire(limit time.Duration) (failure error) {
	ctx, cancel := context.WithCancel(w.t.Context())
	defer cancel()
	time.AfterFunc(limit, cancel)
	w.OnFailure = func(err error) {
		failure = err
		cancel()
	}
	w.held = w.Acquire(ctx)
	if w.held != nil {
		w.t.Cleanup(w.held.Hold.End)
	}
	return failure
}

func (w *worker) release() { w.Release(w.t.Context(), w.held) }

func (w *worker) expectToOwn(limit time.Duration, why string) {
	w.t.Helper()
	expect.NoError(w.t, w.acquire(limit))
	if w.held == nil {
		w.t.Fatalf("the worker is a standby after %s, want an owner: %s", limit, why)
	}
}

func (w *worker) expectToStandBy(limit time.Duration, why string) {
	w.t.Helper()
	expect.NoError(w.t, w.acquire(limit))
	if w.held != nil {
		w.t.Fatalf("the worker is an owner within %s, want a standby: %s", limit, why)
	}
}

// expectLog checks the levels and names of the events that were logged since the last call.
func (w *worker) expectLog(when, want string) {
	w.t.Helper()
	if got := strings.Join(w.log, ", "); got != want {
		w.t.Fatalf("log %s = %q, want %q", when, got, want)
	}
	w.log = nil
}

func (w *worker) expectDisconnected() {
	w.t.Helper()
	for i, conn := range w.conns {
		if !conn.IsClosed() {
			w.t.Fatalf("connection %d is open, want it closed: the worker has no ownership", i+1)
		}
	}
}
