package settle

import (
	"bytes"
	"context"
	"errors"
	"fmt"
	"maps"
	"regexp"
	"slices"
	"strings"
	"sync"
	"testing"
	"testing/synctest"
	"time"

	"github.com/google/uuid"
	"github.com/jackc/pgx/v5"
	"github.com/jackc/pgx/v5/pgconn"
	"github.com/jackc/pgx/v5/pgxpool"
	"github.com/rs/zerolog"
	"pgregory.net/rapid"

	"github.com/outbox/outbox/dispatch"
	"github.com/outbox/outbox/internal/lab/testrig/expect"
	"github.com/outbox/outbox/internal/lab/testrig/pgtest"
	"github.com/outbox/outbox/internal/pg/errtext"
	"github.com/outbox/outbox/internal/pg/eventsdb"
	"github.com/outbox/outbox/poller/internal/queue"
)

func TestMain(m *testing.M) { pgtest.Main(m) }

var (
	namedGroup = Target{Group: "shop", Subscribers: []string{"shop/mail"}}

	order      = queue.Aggregate{Type: "order", ID: uuid.UUID{1}}
	retryLater = &dispatch.Outcome{Kind: dispatch.Retry, Error: "later", Delay: time.Hour}
	giveUp     = &dispatch.Outcome{Kind: dispatch.Dead, Error: "never"}

	// errLockTimeout spares a test the second for which the server waits for a lock.
	errLockTimeout = &pgconn.PgError{Code: errtext.LockNotAvailable, Message: "lock timeout"}
)

// fixture is a store and a stamper on a real database. Their clock is simulated, and stands still
// while the server works.
type fixture struct {
	pgtest.Faults
	t       *testing.T
	pool    *pgxpool.Pool
	origin  queue.Origin
	store   *Store
	stamper *Stamper
	began   time.Time
	log     bytes.Buffer
	// before runs before each query of package eventsdb. If it returns an error, the query fails.
	before func(query) error

	mu       sync.Mutex
	queries  []query
	observed []Written
}

// query is one execution of a query of package eventsdb.
type query struct {
	name    string
	at      time.Duration // since the scenario began
	bigints []int64       // its arguments of that type
}

// scenario runs a subtest that starts with registered subscribers, and without events.
type scenario func(name string, test func(*testing.T, *fixture))

// scenarios creates a database, on which the subtests of t take turns.
func scenarios(t *testing.T, target Target) scenario {
	t.Helper()
	db := pgtest.Database(t)
	started, err := eventsdb.New(db.Pool).ServerStarted(t.Context())
	expect.NoError(t, err)
	origin := queue.Origin{ServerStart: started.Time, Registration: 77}
	return func(name string, test func(*testing.T, *fixture)) {
		t.Run(name, func(t *testing.T) {
			db.Exec(t, "DELETE FROM events.outbox_owed; DELETE FROM events.outbox_subscriber; DELETE FROM events.outbox")
			db.Exec(t, "INSERT INTO events.outbox_subscriber (name, group_name, patterns, since) SELECT unnest($1::text[]), $2, '{Placed}', now()",
				target.Subscribers, target.Group)
			db.Exec(t, "UPDATE events.outbox_subscriber SET registration = $1", origin.Registration)
			synctest.Test(t, func(t *testing.T) { test(t, newFixture(t, db.Pool.Config(), target, origin)) })
		})
	}
}

func newFixture(t *testing.T, config *pgxpool.Config, target Target, origin queue.Origin) *fixture {
	f := &fixture{t: t, origin: origin, began: time.Now(), before: func(query) error { return nil }}
	config.MaxConns = 2
	config.ConnConfig.Tracer = f
	pool, err := pgxpool.NewWithConfig(t.Context(), config)
	expect.NoError(t, err)
	t.Cleanup(func() {
		pool.Close()
		time.Sleep(time.Second) // pgxpool leaves a sleeping goroutine for each broken connection.
	})
	f.pool = pool
	target.Pool = pool
	target.Observe = func(w Written) {
		f.mu.Lock()
		defer f.mu.Unlock()
		f.observed = append(f.observed, w)
	}
	unstretched := func(d time.Duration) time.Duration { return d }
	f.stamper = NewStamper(target, func() bool { return false }, unstretched, zerolog.New(&f.log))
	f.store = NewStore(target, f.stamper)
	return f
}

// TraceQueryStart implements [pgx.QueryTracer].
func (f *fixture) TraceQueryStart(ctx context.Context, conn *pgx.Conn, data pgx.TraceQueryStartData) context.Context {
	if header, ok := strings.CutPrefix(data.SQL, "-- name: "); ok {
		q := query{at: time.Since(f.began)}
		q.name, _, _ = strings.Cut(header, " ")
		for _, arg := range data.Args {
			if n, ok := arg.(int64); ok {
				q.bigints = append(q.bigints, n)
			}
		}
		f.mu.Lock()
		f.queries = append(f.queries, q)
		endless := len(f.queries) > 500
		f.mu.Unlock()
		if endless {
			panic(fmt.Sprintf("%s: got over 500 queries, want far fewer: %s runs in an endless loop", f.t.Name(), q.name))
		}
		if err := f.before(q); err != nil {
			done, cancel := context.WithCancel(ctx)
			cancel()
			return failedContext{done, err}
		}
	}
	return f.Faults.TraceQueryStart(ctx, conn, data)
}

// failedContext makes pgx return err instead of sending a statement.
type failedContext struct {
	context.Context
	err error
}

func (c failedContext) Err() error { return c.err }

// failNext fails the next queries, one with each error.
func (f *fixture) failNext(errs ...error) {
	f.before = func(query) (err error) {
		if len(errs) > 0 {
			err = errs[0]
			errs = errs[1:]
		}
		return err
	}
}

// takeQueries returns the names of the queries since the previous call.
func (f *fixture) takeQueries() (names []string) {
	for _, q := range f.queries {
		names = append(names, q.name)
	}
	f.queries = nil
	return names
}

func (f *fixture) exec(sql string) {
	f.t.Helper()
	_, err := f.pool.Exec(f.t.Context(), sql)
	expect.NoError(f.t, err)
}

// lock locks rows, such as "outbox WHERE id = 1", on one of the pool's two connections.
func (f *fixture) lock(rows string) (unlock func()) {
	f.t.Helper()
	tx, err := f.pool.Begin(f.t.Context())
	expect.NoError(f.t, err)
	unlock = func() { _ = tx.Rollback(context.Background()) }
	f.t.Cleanup(unlock)
	_, err = tx.Exec(f.t.Context(), "SELECT FROM events."+rows+" FOR UPDATE")
	expect.NoError(f.t, err)
	return unlock
}

// insert inserts events of one aggregate, and returns the first subscriber's success for each.
func (f *fixture) insert(ids ...int64) (batch []queue.Outcome) {
	f.t.Helper()
	_, err := f.pool.Exec(f.t.Context(), `
		INSERT INTO events.outbox (id, aggregate_type, aggregate_id, event_type, payload, occurred_at)
		SELECT unnest($1::bigint[]), $2, $3, 'Placed', '{}', $4`, ids, order.Type, order.ID, noon)
	expect.NoError(f.t, err)
	for _, id := range ids {
		batch = append(batch, queue.Outcome{Result: queue.Delivered, Row: &queue.Row{
			ID: id, Aggregate: order, EventType: "Placed", Payload: []byte("{}"),
			OccurredAt: timestamp(noon.UnixMicro()), Origin: new(f.origin),
		}})
	}
	return batch
}

// owe gives an event an owed row with three failed attempts.
func (f *fixture) owe(r *queue.Row) {
	f.t.Helper()
	_, err := f.pool.Exec(f.t.Context(), "INSERT INTO events.outbox_owed VALUES ($1, $2, $3, $4, false, 3, 'earlier')",
		r.ID, f.store.Subscribers[r.Subscriber], order.Type, order.ID)
	expect.NoError(f.t, err)
	r.Owed = true
	r.RetryCount = 3
}

func (f *fixture) settle(batch []queue.Outcome) []queue.Settlement {
	f.t.Helper()
	done, err := f.store.Settle(f.t.Context(), batch)
	expect.NoError(f.t, err)
	return done
}

func (f *fixture) published() []int64 {
	return selectAll[int64](f, "SELECT id FROM events.outbox WHERE published_at IS NOT NULL ORDER BY id")
}

// marked returns the events that the first subscriber would not fetch again.
func (f *fixture) marked() []int64 {
	return selectAll[int64](f, "SELECT id FROM events.outbox, events.outbox_bit('shop/mail', id) ORDER BY id")
}

// failures describes the stored retries and dead letters.
func (f *fixture) failures() []string {
	return selectAll[string](f, `
		SELECT format('%s %s after %s: %s', outbox_id, CASE WHEN isfinite(next_retry_at) THEN 'waits' ELSE 'is dead' END,
			retry_count, last_error)
		FROM events.outbox_owed ORDER BY outbox_id`)
}

func selectAll[T int64 | string](f *fixture, sql string) []T {
	rows, _ := f.pool.Query(f.t.Context(), sql)
	list, err := pgx.CollectRows(rows, pgx.RowTo[T])
	expect.NoError(f.t, err)
	return list
}

// flagsOf describes each settlement by its event's id and the flags that tell its effect.
func flagsOf(done []queue.Settlement) (list []string) {
	for _, s := range done {
		flags := map[string]bool{
			"dead": s.Dead, "fenced": s.Fenced, "orphaned": s.Orphaned, "reissued": s.Reissued,
			"scheduled": s.RetryAt.Valid, "unapplied": !s.Applied && !s.Undone, "undone": s.Undone,
		}
		maps.DeleteFunc(flags, func(_ string, set bool) bool { return !set })
		list = append(list, strings.Join(append([]string{fmt.Sprint(s.Row.ID)}, slices.Sorted(maps.Keys(flags))...), " "))
	}
	return list
}

func logEvents(log *bytes.Buffer) []string {
	return regexp.MustCompile(`settle_\w+`).FindAllString(log.String(), -1)
}

// upTo returns the ids from 1 to last.
func upTo(last int64) (ids []int64) {
	for id := range last {
		ids = append(ids, id+1)
	}
	return ids
}

func wantText(t rapid.TB, what, got, part string) {
	t.Helper()
	if !strings.Contains(got, part) {
		t.Errorf("%s = %q, want it to contain %q", what, got, part)
	}
}

func wantError(t *testing.T, got, want error) {
	t.Helper()
	if !errors.Is(got, want) {
		t.Errorf("error = %v, want %v", got, want)
	}
}
