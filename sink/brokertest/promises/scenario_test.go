package promises

import (
	"context"
	"database/sql"
	"fmt"
	"slices"
	"strings"
	"sync"
	"sync/atomic"
	"testing"
	"time"

	"github.com/jackc/pgx/v5"
	"github.com/jackc/pgx/v5/pgxpool"
	"github.com/jackc/pgx/v5/stdlib"
	"github.com/rs/zerolog"
	"go.opentelemetry.io/otel/trace"

	"github.com/outbox/outbox"
	"github.com/outbox/outbox/internal/lab/testrig/expect"
	"github.com/outbox/outbox/internal/lab/testrig/pgtest"
	"github.com/outbox/outbox/sink/brokertest"
)

func TestMain(m *testing.M) { pgtest.Main(m) }

// Each scenario begins with these events waiting. Each has its own aggregate.
var allEvents = []int64{1, 2, 3, 4, 5, 6, 7, 8}

const (
	culprit = 5 // the event that a script singles out
	amount  = 42
	group   = "shop"
)

func allBut(ids ...int64) []int64 {
	return slices.DeleteFunc(slices.Clone(allEvents), func(id int64) bool { return slices.Contains(ids, id) })
}

type payment struct {
	Amount int `json:"amount"`
}

func correlationOf(id int64) string  { return fmt.Sprint("checkout-", id) }
func traceOf(id int64) trace.TraceID { return trace.TraceID{15: byte(id)} }
func traceParentOf(id int64) string  { return fmt.Sprintf("00-%s-00000000000000aa-01", traceOf(id)) }

// scenario is a row of the table: one worker, with a subscriber of each kind.
type scenario struct {
	t           *testing.T
	db          *pgtest.DB
	pool        *pgxpool.Pool
	sql         *sql.DB
	subscribers map[kind]*subscriber
	log         list[string]

	// A row sets these before it starts a worker.
	config     outbox.Config
	paid       *outbox.Definition[payment]
	options    []outbox.SubscribeOption
	middleware []outbox.Middleware
	script     func(ctx context.Context, s *subscriber, e *outbox.Event) error
}

func newScenario(t *testing.T) *scenario {
	sc := &scenario{t: t, db: pgtest.Database(t), subscribers: map[kind]*subscriber{}}
	sc.paid = outbox.Define[payment]("Paid", "order")
	sc.config = outbox.Config{
		DatabaseURL: sc.db.URL,
		Group:       group,
		Concurrency: 2, // fewer than the events, so that they share transactions
		Retry:       outbox.Ladder(time.Millisecond),
		Log:         zerolog.New(sc).Level(zerolog.WarnLevel),
	}
	sc.config.Observer.Called = func(c outbox.Call) { sc.subscribers[c.Subscriber].observed.add(c) }
	for k := range kinds {
		sc.subscribers[k] = &subscriber{scenario: sc, kind: k}
	}

	config, err := pgxpool.ParseConfig(sc.db.URL)
	expect.NoError(t, err)
	config.MaxConns = 12
	sc.pool, err = pgxpool.NewWithConfig(t.Context(), config)
	expect.NoError(t, err)
	t.Cleanup(sc.pool.Close)
	sc.sql = stdlib.OpenDB(*config.ConnConfig)
	sc.sql.SetMaxOpenConns(12)
	t.Cleanup(func() { _ = sc.sql.Close() })

	_, err = sc.pool.Exec(t.Context(), "CREATE TABLE booked (kind text, id bigint, amount int)")
	expect.NoError(t, err)
	for _, id := range allEvents {
		m := sc.paid.Message(id, payment{amount})
		m.TraceParent = traceParentOf(id)
		_, err := outbox.PublishWithoutTransaction(outbox.WithCorrelationID(t.Context(), correlationOf(id)), sc.pool, m)
		expect.NoError(t, err)
	}
	return sc
}

// Write collects the worker's log.
func (sc *scenario) Write(line []byte) (int, error) {
	sc.log.add(string(line))
	return len(line), nil
}

func (sc *scenario) newWorker() *outbox.Worker {
	w, err := outbox.NewWorker(sc.config)
	expect.NoError(sc.t, err)
	w.Use(sc.middleware...)
	w.Use(sc.scriptSinks)
	for k, subscribe := range kinds {
		expect.NoError(sc.t, subscribe(sc.subscribers[k], w))
	}
	return w
}

func (sc *scenario) drain(ctx context.Context) {
	_, err := sc.newWorker().Drain(ctx)
	expect.NoError(sc.t, err)
}

// run runs a worker until each event is delivered or dead.
func (sc *scenario) run() { sc.runUntil(sc.t.Context(), (*subscriber).isDone) }

// runUntil runs a worker until the condition holds for all subscribers.
func (sc *scenario) runUntil(ctx context.Context, condition func(*subscriber) bool) {
	w := sc.newWorker()
	ctx, stop := context.WithCancel(ctx)
	ended := make(chan error)
	go func() { ended <- w.Run(ctx) }()
	defer func() {
		stop()
		expect.NoError(sc.t, <-ended)
	}()
	pgtest.Eventually(sc.t, func() error {
		for _, s := range sc.subscribers {
			if !condition(s) {
				return fmt.Errorf("still waiting for %s; the log: %s", s.kind, sc.log.all())
			}
		}
		return nil
	})
}

// stopWhileBlocked runs a worker whose calls all block, and stops it once each subscriber has the
// given number of them.
func (sc *scenario) stopWhileBlocked(calls func(*subscriber) int) {
	sc.config.ShutdownGrace = time.Millisecond
	sc.script = func(ctx context.Context, _ *subscriber, _ *outbox.Event) error {
		<-ctx.Done()
		return ctx.Err()
	}
	sc.runUntil(sc.t.Context(), func(s *subscriber) bool { return int(s.running.Load()) >= calls(s) })
	sc.config.ShutdownGrace = 0
	sc.script = nil
}

// failCulprit sets a script that calls fail for the culprit, at most the given number of times.
func (sc *scenario) failCulprit(times int, fail func() error) {
	sc.script = func(_ context.Context, s *subscriber, e *outbox.Event) error {
		if e.ID == culprit && s.callsOf(culprit) <= times {
			return fail()
		}
		return nil
	}
}

// subscriber records what one kind of handler has seen and done.
type subscriber struct {
	*scenario
	kind     kind
	redis    *brokertest.Broker
	calls    list[call]
	taken    list[arrival]
	observed list[outbox.Call]
	running  atomic.Int32
	overlaps list[int] // the number of running calls whenever one began
}

// call is one run of the script.
type call struct {
	*outbox.Event
	ctx context.Context
	at  time.Time
}

// arrival is an event that has taken effect: in memory, in a commit, or at a sink's receiver.
type arrival struct {
	ID      int64
	Amount  int
	message brokertest.Message // for a sink
}

func (s *subscriber) call(ctx context.Context, e *outbox.Event) error {
	s.calls.add(call{e, ctx, time.Now()})
	running := s.running.Add(1)
	defer s.running.Add(-1)
	s.overlaps.add(int(running))
	if s.script == nil {
		return nil
	}
	return s.script(ctx, s, e)
}

func (s *subscriber) callsOf(id int64) int {
	return s.calls.count(func(c call) bool { return c.ID == id })
}

func (s *subscriber) take(a arrival) { s.taken.add(a) }

func (s *subscriber) fullName() string { return group + "/" + s.kind }

func (s *subscriber) isDone() bool {
	left := len(allEvents) - s.observed.count(func(c outbox.Call) bool { return c.Result == outbox.ResultDelivered })
	return left <= 0 || left <= len(s.failures(s.t, "dead"))
}

// failures returns the ids of the subscriber's stored failures that meet an SQL condition.
func (s *subscriber) failures(t *testing.T, condition string) []int64 {
	rows, _ := s.db.Pool.Query(t.Context(), "SELECT id FROM events.outbox_failures WHERE subscriber = $1 AND "+condition+" ORDER BY id", s.fullName())
	ids, err := pgx.CollectRows(rows, pgx.RowTo[int64])
	expect.NoError(t, err)
	return ids
}

// wantArrived checks that exactly these events have arrived, each once, and returns them.
func (s *subscriber) wantArrived(t *testing.T, want []int64) []arrival {
	t.Helper()
	rows, _ := s.db.Pool.Query(t.Context(), "SELECT id, amount FROM booked WHERE kind = $1", s.kind)
	arrivals, err := pgx.CollectRows(rows, pgx.RowToStructByName[arrival])
	expect.NoError(t, err)
	arrivals = append(arrivals, s.taken.all()...)
	if s.redis != nil {
		for _, m := range s.redis.Read(t) {
			arrivals = append(arrivals, arrivalOf(m))
		}
	}
	var ids []int64
	for _, a := range arrivals {
		ids = append(ids, a.ID)
	}
	slices.Sort(ids)
	expect.List(t, "arrived events", ids, want)
	return arrivals
}

// warnings counts the subscriber's log lines that contain text.
func (s *subscriber) warnings(text string) int {
	return s.log.count(func(line string) bool {
		return strings.Contains(line, `"`+s.fullName()+`"`) && strings.Contains(line, text)
	})
}

// list is safe for concurrent use.
type list[T any] struct {
	mu    sync.Mutex
	items []T
}

func (l *list[T]) add(item T) {
	l.mu.Lock()
	defer l.mu.Unlock()
	l.items = append(l.items, item)
}

func (l *list[T]) all() []T {
	l.mu.Lock()
	defer l.mu.Unlock()
	return slices.Clone(l.items)
}

func (l *list[T]) count(matches func(T) bool) int {
	return len(slices.DeleteFunc(l.all(), func(item T) bool { return !matches(item) }))
}

// check is the test of one cell.
type check func(t *testing.T, s *subscriber)

// difference is a set of cells in which a promise deliberately takes another form.
type difference struct {
	kinds  []kind
	reason string
	check  check
}

func except(kinds []kind, reason string, instead check) difference {
	return difference{kinds, reason, instead}
}

// holds runs the cells of a row.
func (sc *scenario) holds(usual check, differences ...difference) {
	for k, s := range sc.subscribers {
		name := k
		cell := usual
		for _, d := range differences {
			if slices.Contains(d.kinds, k) {
				name += " differs: " + d.reason
				cell = d.check
			}
		}
		sc.t.Run(name, func(t *testing.T) { cell(t, s) })
	}
}
