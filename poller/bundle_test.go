package poller

import (
	"bytes"
	"context"
	"errors"
	"fmt"
	"sync"
	"sync/atomic"
	"testing"
	"time"

	"github.com/google/uuid"
	"github.com/jackc/pgx/v5"
	"github.com/jackc/pgx/v5/pgxpool"
	"github.com/rs/zerolog"

	"github.com/outbox/outbox/dispatch"
	"github.com/outbox/outbox/event"
	"github.com/outbox/outbox/internal/lab/testrig/pgtest"
	"github.com/outbox/outbox/internal/lib/pause"
	"github.com/outbox/outbox/internal/pg/pgnames"
	"github.com/outbox/outbox/internal/pg/pgsession"
)

const (
	// waitTimeout is how long a test waits for a condition before it fails.
	waitTimeout = 60 * time.Second
	// never is an interval that does not end within a test.
	never = time.Hour
	// testGroup is the group of a poller, unless a test chooses another one.
	testGroup = "billing"
	// delivered is the condition for a row of events.outbox whose handler has succeeded. A
	// replayed event keeps its published_at.
	delivered = "published_at IS NOT NULL AND id NOT IN (SELECT outbox_id FROM events.outbox_owed)"
)

// inBothGroups runs a scenario in a named group and in the unnamed group, whose locks and
// subscriber names differ. The scenario must pass inGroup to each of its pollers.
func inBothGroups(t *testing.T, scenario func(t *testing.T, inGroup func(*Config))) {
	t.Helper()
	for name, group := range map[string]string{"named": testGroup, "unnamed": ""} {
		t.Run(name, func(t *testing.T) {
			t.Parallel()
			scenario(t, func(c *Config) { c.Group = group })
		})
	}
}

// handlerCall is one call of the handler.
type handlerCall struct {
	id      int64
	attempt int
}

// bundle is a test fixture: a poller on a real database, with a record of its handler calls.
type bundle struct {
	*Poller
	t       *testing.T
	url     string
	pool    *pgxpool.Pool
	handle  func(ctx context.Context, e *event.Event) error
	log     *logBuffer
	stop    func() error // ends Run and returns its error
	suspect atomic.Int64 // number of calls to Config.Suspect

	mu     sync.Mutex
	calls  []handlerCall
	called chan struct{} // signalled after each recorded call

	known   map[int64]struct{} // the event ids in calls[:counted]; see distinct
	counted int
}

// start runs a poller with the fallback poll disabled, so that polling cannot hide a lost wake-up.
// It belongs to [testGroup]. If handle is nil, every delivery succeeds.
func start(
	t *testing.T,
	db *pgtest.DB,
	handle func(context.Context, *event.Event) error,
	adjust ...func(*Config),
) *bundle {
	t.Helper()
	b := prepare(t, db, handle, adjust...)
	b.run()
	return b
}

// prepare is like start, but leaves it to the caller to call [bundle.run].
func prepare(
	t *testing.T,
	db *pgtest.DB,
	handle func(context.Context, *event.Event) error,
	adjust ...func(*Config),
) *bundle {
	t.Helper()
	b := &bundle{t: t, url: db.URL, pool: db.Pool, handle: handle, log: &logBuffer{}, called: make(chan struct{}, 1)}
	log := zerolog.New(b.log)
	d, err := dispatch.New(dispatch.Config{Log: log, Retry: dispatch.Ladder(50 * time.Millisecond)})
	if err != nil {
		t.Fatal(err)
	}
	if err := d.Subscribe(dispatch.AnyType, "test", dispatch.HandlerFunc(b.record)); err != nil {
		t.Fatal(err)
	}
	var facts struct {
		namespace uuid.UUID
		sequence  string
	}
	err = db.Pool.QueryRow(t.Context(), "SELECT namespace, pg_get_serial_sequence('events.outbox', 'id') FROM events.outbox_meta").
		Scan(&facts.namespace, &facts.sequence)
	if err != nil {
		t.Fatal(err)
	}
	cfg := Config{
		Group:                testGroup,
		Pool:                 db.Pool,
		Connect:              connectTo(t, db.URL, "owner"),
		ConnectGate:          connectTo(t, db.URL, "gate"),
		Subscribers:          d.Subscribers(),
		Types:                d.Types(),
		Audience:             d.Audience,
		Deliver:              d.Deliver,
		Report:               d.Report,
		Unclaimed:            d.Unclaimed,
		TakesBatches:         d.TakesBatches,
		DeliverBatch:         d.DeliverBatch,
		Namespace:            facts.namespace,
		Sequence:             facts.sequence,
		Listening:            func() bool { return true },
		Suspect:              func(string) { b.suspect.Add(1) },
		PollInterval:         never,
		DegradedPollInterval: never,
		Log:                  log,
	}
	for _, a := range adjust {
		a(&cfg)
	}
	b.Poller, err = New(cfg)
	if err != nil {
		t.Fatal(err)
	}
	return b
}

// run starts the poller and waits until it is the owner or a standby.
func (b *bundle) run() {
	b.t.Helper()
	ctx, cancel := context.WithCancel(context.Background())
	ended := make(chan error, 1)
	go func() { ended <- b.Run(ctx) }()
	b.stop = sync.OnceValue(func() error {
		cancel()
		select {
		case err := <-ended:
			return err
		case <-time.After(waitTimeout):
			return errors.New("Run did not return")
		}
	})
	b.t.Cleanup(func() {
		if err := b.stop(); err != nil {
			b.t.Errorf("stop: %v, want a clean shutdown", err)
		}
		if b.t.Failed() {
			b.t.Logf("log:\n%s", b.log)
		}
	})
	select {
	case <-b.Started():
	case <-time.After(waitTimeout):
		b.t.Fatalf("the poller has not started after %s, want an owner or a standby:\n%s", waitTimeout, b.log)
	}
}

func connectTo(t *testing.T, url, role string) func(context.Context) (*pgx.Conn, error) {
	t.Helper()
	config, err := pgx.ParseConfig(url)
	if err != nil {
		t.Fatal(err)
	}
	return func(ctx context.Context) (*pgx.Conn, error) {
		return pgx.ConnectConfig(ctx, pgsession.Config(config, role))
	}
}

// record is the subscriber's handler. It records the call and delegates to b.handle.
func (b *bundle) record(ctx context.Context, e *event.Event) error {
	b.mu.Lock()
	b.calls = append(b.calls, handlerCall{e.ID, e.Attempt})
	b.mu.Unlock()
	pause.Signal(b.called)
	if b.handle == nil {
		return nil
	}
	return b.handle(ctx, e)
}

// seen returns the ids that were handled, in the order of the calls.
func (b *bundle) seen() []int64 {
	b.mu.Lock()
	defer b.mu.Unlock()
	ids := make([]int64, len(b.calls))
	for i, c := range b.calls {
		ids[i] = c.id
	}
	return ids
}

// waitCalls blocks until the handler has been called at least n times in total.
func (b *bundle) waitCalls(n int) {
	b.t.Helper()
	b.wait(fmt.Sprintf("%d calls", n), func() bool { return len(b.seen()) >= n })
}

// wait blocks until condition holds. It checks after each handler call, and every few milliseconds.
func (b *bundle) wait(what string, condition func() bool) {
	b.t.Helper()
	deadline := time.After(waitTimeout)
	for !condition() {
		select {
		case <-b.called:
		case <-time.After(5 * time.Millisecond):
		case <-deadline:
			b.t.Fatalf("timed out waiting for %s; %d calls, stats %+v\n%s", what, len(b.seen()), b.Stats(), b.log)
		}
	}
}

// waitRows blocks until exactly n rows of events.outbox match the SQL condition where.
func (b *bundle) waitRows(n int, where string) {
	b.t.Helper()
	b.wait(fmt.Sprintf("%d rows with %s", n, where), func() bool { return b.count(where) == n })
}

// waitFailures is like waitRows for events.outbox_failures.
func (b *bundle) waitFailures(n int, where string) {
	b.t.Helper()
	b.wait(fmt.Sprintf("%d failures with %s", n, where), func() bool {
		return b.queryInt("SELECT count(*) FROM events.outbox_failures WHERE "+where) == n
	})
}

func (b *bundle) count(where string) (n int) {
	b.t.Helper()
	return b.queryInt("SELECT count(*) FROM events.outbox WHERE " + where)
}

func (b *bundle) queryInt(sql string) (n int) {
	b.t.Helper()
	err := b.pool.QueryRow(context.Background(), sql).Scan(&n)
	if err != nil {
		b.t.Fatalf("%s: %v", sql, err)
	}
	return n
}

// subscriberName returns the subscriber's name in the database.
func (b *bundle) subscriberName() string { return b.cfg.program().Names()[0] }

// ownerLock returns the first key of the group's lock. The group must be registered.
func (b *bundle) ownerLock() int32 {
	b.t.Helper()
	if b.cfg.Group == "" {
		return pgnames.OwnerLock
	}
	number := b.queryInt("SELECT number FROM events.outbox_group WHERE name = '" + b.cfg.Group + "'")
	return pgnames.KeysOf(int16(number)).Owner
}

// makeFailuresDue makes all retries and dead letters due, without telling the poller.
func (b *bundle) makeFailuresDue() {
	b.t.Helper()
	b.exec("UPDATE events.outbox_owed SET next_retry_at = now() WHERE outbox_id IN (SELECT id FROM events.outbox_failures)")
}

// adoptOutcomes registers a named group, and gives it the outcomes that a test has written into the
// columns of events.outbox. The group would ignore failures there. Call it before [bundle.run].
func (b *bundle) adoptOutcomes() {
	b.t.Helper()
	name := b.subscriberName()
	b.exec("INSERT INTO events.outbox_group VALUES ($1, 1)", b.cfg.Group)
	b.exec("INSERT INTO events.outbox_subscriber (name, group_name, types) VALUES ($1, $2, '{*}')", name, b.cfg.Group)
	b.exec(`INSERT INTO events.outbox_mark SELECT $1, id >> 10, bit_or(set_bit(0::bit(1024), (id & 1023)::int, 1))
		FROM events.outbox WHERE published_at IS NOT NULL OR next_retry_at IS NOT NULL GROUP BY 2`, name)
	b.exec(`INSERT INTO events.outbox_owed SELECT id, $1, aggregate_type, aggregate_id, false, retry_count, 'no', next_retry_at
		FROM events.outbox WHERE next_retry_at IS NOT NULL`, name)
	b.exec("UPDATE events.outbox SET next_retry_at = NULL WHERE next_retry_at IS NOT NULL")
	b.exec("UPDATE events.outbox_subscriber SET since = '-infinity'") // This starts the mirror.
}

func (b *bundle) exec(sql string, args ...any) {
	b.t.Helper()
	if _, err := b.pool.Exec(context.Background(), sql, args...); err != nil {
		b.t.Fatalf("%s: %v", sql, err)
	}
}

// querier is a pool, a connection or a transaction.
type querier interface {
	QueryRow(ctx context.Context, sql string, args ...any) pgx.Row
}

// insert adds an event of the numbered aggregate and returns its id.
func insert(t testing.TB, q querier, aggregate int) (id int64) {
	t.Helper()
	err := q.QueryRow(context.Background(), `INSERT INTO events.outbox (aggregate_type, aggregate_id, event_type, payload)
		VALUES ('thing', $1, 'Happened', '{"version": 1, "data": {}}') RETURNING id`, aggregateID(aggregate)).Scan(&id)
	if err != nil {
		t.Fatal(err)
	}
	return id
}

// insertMany adds n events to each of the given number of aggregates, in round-robin order.
func insertMany(t testing.TB, pool *pgxpool.Pool, n, aggregates int) {
	t.Helper()
	_, err := pool.Exec(context.Background(), `INSERT INTO events.outbox (aggregate_type, aggregate_id, event_type, payload)
		SELECT 'thing', ('00000000-0000-0000-0000-' || lpad(to_hex(a), 12, '0'))::uuid, 'Happened', '{"version": 1, "data": {}}'
		FROM generate_series(1, $1) n, generate_series(1, $2) a ORDER BY n, a`, n, aggregates)
	if err != nil {
		t.Fatal(err)
	}
}

func aggregateID(n int) uuid.UUID {
	return uuid.MustParse(fmt.Sprintf("00000000-0000-0000-0000-%012x", n))
}

// begin opens a transaction in a session of its own; it is rolled back when the test ends.
func begin(t *testing.T, db *pgtest.DB) pgx.Tx {
	t.Helper()
	tx, err := db.Connect(t).Begin(t.Context())
	if err != nil {
		t.Fatal(err)
	}
	return tx
}

func commit(t *testing.T, tx pgx.Tx) {
	t.Helper()
	if err := tx.Commit(context.Background()); err != nil {
		t.Fatal(err)
	}
}

// logBuffer collects log lines of several goroutines.
type logBuffer struct {
	mu  sync.Mutex
	buf bytes.Buffer
}

func (b *logBuffer) Write(p []byte) (int, error) {
	b.mu.Lock()
	defer b.mu.Unlock()
	return b.buf.Write(p)
}

func (b *logBuffer) String() string {
	b.mu.Lock()
	defer b.mu.Unlock()
	return b.buf.String()
}
