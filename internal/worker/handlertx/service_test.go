package handlertx_test

import (
	"context"
	"database/sql"
	"io"
	"net"
	"strings"
	"sync"
	"sync/atomic"
	"syscall"
	"testing"
	"testing/synctest"
	"time"

	"github.com/google/uuid"
	"github.com/jackc/pgx/v5"
	"github.com/jackc/pgx/v5/pgxpool"
	"github.com/jackc/pgx/v5/stdlib"
	"github.com/rs/zerolog"

	"github.com/outbox/outbox"
	"github.com/outbox/outbox/dispatch"
	"github.com/outbox/outbox/event"
	"github.com/outbox/outbox/internal/lab/testrig/expect"
	"github.com/outbox/outbox/internal/lab/testrig/pgtest"
	"github.com/outbox/outbox/internal/lib/groups"
	"github.com/outbox/outbox/internal/lib/handlerctx"
	"github.com/outbox/outbox/internal/worker/handlertx"
)

// service calls handlers without a worker, on a real server and in simulated time. That time stands
// still while a goroutine waits for the server. Handlers time out after a minute.
type service struct {
	*handlertx.Subscribers
	pgtest.Faults
	t          *testing.T
	dispatcher *dispatch.Dispatcher
	ctx        context.Context
	stop       context.CancelFunc // begins a shutdown
	events     []*outbox.Event    // two undelivered events, each with an account
	config     *pgxpool.Config    // of new pools, which have two connections
	pool       *pgxpool.Pool      // of the latest handler, which may use db instead
	db         *sql.DB

	refusing, silent  atomic.Bool // how the server treats new connections
	calls, roundTrips atomic.Int32

	mu  sync.Mutex
	log []string
}

// simulate runs a subtest with a new service, whose handlers must commit the given credits in all.
func (l *ledger) simulate(name string, credits int, test func(*testing.T, *service)) {
	l.t.Run(name, func(t *testing.T) {
		events := []*outbox.Event{l.publish(t), l.publish(t)}
		synctest.Test(t, func(t *testing.T) { test(t, newService(t, l.Pool.Config(), events)) })
		var got int
		expect.NoError(t, l.Pool.QueryRow(t.Context(), "SELECT sum(balance) FROM account WHERE id >= $1", events[0].ID).Scan(&got))
		expect.Equal(t, "committed credits", got, credits)
	})
}

// publish returns a new event as a worker would fetch it, and opens its account.
func (l *ledger) publish(t *testing.T) *outbox.Event {
	l.Exec(t, "SELECT events.publish('account', 1, 'Paid'); INSERT INTO account SELECT max(id), 0 FROM events.outbox")
	e := &outbox.Event{Type: "Paid", Data: []byte("{}"), Attempt: 1}
	var namespace uuid.UUID
	const latest = "SELECT id, occurred_at, (SELECT namespace FROM events.outbox_meta) FROM events.outbox ORDER BY id DESC"
	expect.NoError(t, l.Pool.QueryRow(t.Context(), latest).Scan(&e.ID, &e.OccurredAt, &namespace))
	e.PublicID = event.PublicID(namespace, e.ID, e.OccurredAt)
	return e
}

func newService(t *testing.T, config *pgxpool.Config, events []*outbox.Event) *service {
	t.Cleanup(func() { time.Sleep(time.Second) }) // A closed pool can leave a sleeping goroutine.
	dispatcher, err := dispatch.New(dispatch.Config{Timeout: time.Minute})
	expect.NoError(t, err)
	s := &service{t: t, dispatcher: dispatcher, config: config, events: events}
	s.Subscribers = &handlertx.Subscribers{Group: "billing", Log: zerolog.New(io.Discard).Hook(zerolog.HookFunc(s.record))}
	shutdown, stop := context.WithCancel(t.Context())
	s.stop = stop
	s.ctx = s.NewContext(groups.With(handlerctx.WithShutdown(t.Context(), shutdown), s.Group))

	config.MaxConns = 2
	config.ConnConfig.Tracer = s
	config.ConnConfig.DialFunc = func(ctx context.Context, network, address string) (net.Conn, error) {
		if s.refusing.Load() {
			return nil, syscall.ECONNREFUSED
		}
		if s.silent.Load() {
			<-ctx.Done()
			return nil, ctx.Err()
		}
		return net.Dial(network, address) // A simulated deadline must not limit a real wait.
	}
	return s
}

func (s *service) TraceQueryEnd(context.Context, *pgx.Conn, pgx.TraceQueryEndData) {
	s.roundTrips.Add(1)
}

func (s *service) TraceBatchEnd(context.Context, *pgx.Conn, pgx.TraceBatchEndData) {
	s.roundTrips.Add(1)
}

func (s *service) record(_ *zerolog.Event, _ zerolog.Level, message string) {
	s.mu.Lock()
	defer s.mu.Unlock()
	name, _, _ := strings.Cut(message, ":")
	s.log = append(s.log, name)
}

// logged returns the names of all logged events.
func (s *service) logged() string {
	s.mu.Lock()
	defer s.mu.Unlock()
	return strings.Join(s.log, ", ")
}

func (s *service) newPool() *pgxpool.Pool {
	pool, err := pgxpool.NewWithConfig(s.t.Context(), s.config.Copy())
	expect.NoError(s.t, err)
	s.t.Cleanup(pool.Close)
	return pool
}

// ownType is a service's own type with a Begin method.
type ownType struct{ outbox.TxBeginner }

// handler returns a handler that credits the event's account, and then calls rest. Its database is
// a "pool", a "connection" or an "own type" of pgx, or the driver "pgx" or "lenient".
func (s *service) handler(database string, rest bookFunc) outbox.Handler {
	book := bookFunc(func(ctx context.Context, exec execFunc, e *outbox.Event) error {
		s.calls.Add(1)
		err := exec(ctx, credit(e))
		if err != nil {
			return err
		}
		return rest(ctx, exec, e)
	})
	s.pool = s.newPool()
	connector := stdlib.GetConnector(*s.config.ConnConfig)
	switch database {
	case "pool":
		return outbox.TypedTx(s.pool, book.onPGX)
	case "own type":
		return outbox.TypedTx(ownType{s.pool}, book.onPGX)
	case "connection":
		conn, err := s.pool.Acquire(s.ctx)
		expect.NoError(s.t, err)
		s.t.Cleanup(conn.Release)
		return outbox.TypedTx(conn.Conn(), book.onPGX)
	case "lenient":
		connector = lenientConnector{connector}
	}
	db := sql.OpenDB(connector)
	db.SetMaxOpenConns(int(s.config.MaxConns))
	s.t.Cleanup(func() { _ = db.Close() })
	s.db = db
	return outbox.TypedSQLTx(db, book.onSQL)
}

func succeed(context.Context, execFunc, *outbox.Event) error { return nil }

func run(statement string) bookFunc {
	return func(ctx context.Context, exec execFunc, _ *outbox.Event) error { return exec(ctx, statement) }
}

// once calls book the first time, and then succeeds.
func once(book bookFunc) bookFunc {
	var called atomic.Bool
	return func(ctx context.Context, exec execFunc, e *outbox.Event) error {
		again := called.Swap(true)
		if again {
			return nil
		}
		return book(ctx, exec, e)
	}
}

// fill takes both connections of the latest handler's pool for a time.
func (s *service) fill(d time.Duration) {
	ctx, cancel := context.WithTimeout(s.t.Context(), d)
	s.t.Cleanup(cancel)
	for range 2 {
		if s.db != nil {
			conn, err := s.db.Conn(ctx)
			expect.NoError(s.t, err)
			context.AfterFunc(ctx, func() { _ = conn.Close() })
		} else {
			conn, err := s.pool.Acquire(ctx)
			expect.NoError(s.t, err)
			context.AfterFunc(ctx, conn.Release)
		}
	}
}

func (s *service) subscribe(h outbox.Handler, options ...dispatch.SubscribeOption) {
	s.subscribeTo("Paid", "ledger", h, append(options, dispatch.Transactional())...)
}

func (s *service) subscribeTo(eventType, subscriber string, h outbox.Handler, options ...dispatch.SubscribeOption) {
	expect.NoError(s.t, s.dispatcher.Subscribe(eventType, subscriber, h, s.WithAdmission(subscriber, h, options)...))
}

// wrapped hides h from Subscribe.
func wrapped(h outbox.Handler) outbox.Handler { return outbox.HandlerFunc(h.Handle) }

// verdict is what a call means for its event.
type verdict string

const (
	delivered     verdict = "a delivery"
	counted       verdict = "a failed attempt"
	free          verdict = "a retry that costs no attempt"
	outage        verdict = "an outage"
	perhapsOutage verdict = "an outage, or the event's fault"
	untouched     verdict = "an interruption"
)

func verdictOf(o dispatch.Outcome) verdict {
	switch {
	case o.Kind == dispatch.Delivered:
		return delivered
	case o.Kind == dispatch.Untouched:
		return untouched
	case o.Unavailable && o.Surely:
		return outage
	case o.Unavailable:
		return perhapsOutage
	case o.Free:
		return free
	}
	return counted
}

// deliver calls the handler for the first event. It checks the verdict, and a part of the error.
func (s *service) deliver(want verdict, errorText string) (took time.Duration) {
	s.t.Helper()
	began := time.Now()
	outcome := s.dispatcher.Dispatch(s.ctx, 0, s.events[0])
	if got := verdictOf(outcome); got != want {
		s.t.Fatalf("the call is %s (%s), want %s", got, outcome.Error, want)
	}
	if !strings.Contains(outcome.Error, errorText) {
		s.t.Fatalf("error = %q, want one with %q", outcome.Error, errorText)
	}
	return time.Since(began)
}
