package e2e_test

import (
	"context"
	"database/sql"
	"errors"
	"fmt"
	"net/url"
	"os"
	"path/filepath"
	"slices"
	"strings"
	"sync"
	"sync/atomic"
	"testing"
	"time"

	"github.com/jackc/pgx/v5"
	"github.com/jackc/pgx/v5/pgconn"
	"github.com/jackc/pgx/v5/pgxpool"
	"github.com/jackc/pgx/v5/stdlib"

	"github.com/outbox/outbox"
	"github.com/outbox/outbox/dispatch"
	"github.com/outbox/outbox/internal/lab/testrig/netcut"
	"github.com/outbox/outbox/internal/lab/testrig/pgtest"
	"github.com/outbox/outbox/internal/lib/timeout"
	"github.com/outbox/outbox/internal/tempdb/temppg"
)

// service is a program that embeds a worker on its own pool, and books the payments of two tenants.
type service struct {
	t       *testing.T
	db      *pgtest.DB
	server  *temppg.Server
	handler serviceHandler
	login   string

	// A servicePool sets these.
	main, direct *pgtest.DB // direct is nil without a ListenURL
	hooks        func(*pgxpool.Config)
	delay        time.Duration // in each direction
	hasSchemas   bool          // whether each tenant's payments belong in its own schema

	// A disturbance sets these before it starts a replica.
	single  bool
	timeout time.Duration
	before  func()                                                                    // runs in middleware
	during  func(ctx context.Context, exec execFunc, e *outbox.Event, call int) error // runs in the transaction

	calls, running                    sync.Map // by event id
	endedCalls, failedCalls, overlaps atomic.Int32
	sharedCalls                       atomic.Int32
	retried                           atomic.Bool
}

// servicePool is a way in which a service reaches its database.
type servicePool struct {
	name  string
	setUp func(s *service)
	slow  bool
}

type tenantKey struct{}

var servicePools = []servicePool{
	{name: "plain", setUp: func(s *service) {
		s.hooks = func(config *pgxpool.Config) {
			config.ConnConfig.OnNotification = func(_ *pgconn.PgConn, n *pgconn.Notification) {
				s.t.Errorf("the service got a notification on %s, want none: the worker's sessions are its own", n.Channel)
			}
		}
	}},
	{name: "password", setUp: func(s *service) {
		s.main = s.main.At(strings.Replace(s.main.URL, ":secret@", "@", 1))
		s.direct = s.main
		s.hooks = func(config *pgxpool.Config) {
			config.BeforeConnect = func(_ context.Context, c *pgx.ConnConfig) error {
				c.Password = "secret"
				return nil
			}
		}
	}},
	{name: "role", setUp: func(s *service) {
		privileged := s.login
		s.login, s.main = s.db.AsRole(s.t)
		s.db.Exec(s.t, fmt.Sprintf("ALTER ROLE %s NOINHERIT; GRANT %s TO %[1]s", s.login, privileged))
		s.hooks = func(config *pgxpool.Config) {
			config.AfterConnect = func(ctx context.Context, conn *pgx.Conn) error {
				_, err := conn.Exec(ctx, "SET ROLE "+privileged)
				return err
			}
		}
	}},
	{name: "tenant", setUp: func(s *service) {
		s.hasSchemas = true
		s.hooks = func(config *pgxpool.Config) {
			config.PrepareConn = func(ctx context.Context, conn *pgx.Conn) (bool, error) {
				tenant, ok := ctx.Value(tenantKey{}).(string)
				if !ok {
					return true, nil
				}
				_, err := conn.Exec(ctx, "SET search_path = "+tenant)
				return err == nil, err
			}
		}
	}},
	{name: "PgBouncer", setUp: func(s *service) {
		s.direct = s.main
		pooler := s.main.PgBouncer(s.t, "pool_mode = transaction", "server_login_retry = 1")
		s.main = s.main.At(pooler.URL + "&default_query_exec_mode=cache_describe")
	}},
	{name: "100 ms away", slow: true, setUp: func(s *service) {
		s.main = s.main.At(s.main.LikeNeon(s.t))
		s.delay = 50 * time.Millisecond
	}},
}

// execFunc runs a statement in a handler's transaction.
type execFunc func(ctx context.Context, sql string, args ...any) error

func execOn(tx pgx.Tx) execFunc {
	return func(ctx context.Context, sql string, args ...any) error {
		_, err := tx.Exec(ctx, sql, args...)
		return err
	}
}

func execOnSQL(tx *sql.Tx) execFunc {
	return func(ctx context.Context, sql string, args ...any) error {
		_, err := tx.ExecContext(ctx, sql, args...)
		return err
	}
}

// serviceHandler is a way to run [service.book] in a transaction.
type serviceHandler struct {
	name    string
	once    bool // whether its writes take effect exactly once
	managed bool // whether Outbox owns the transaction
	shared  bool // whether a managed handler lets events share it
	build   func(s *service, pool *pgxpool.Pool) outbox.Handler
}

var serviceHandlers = []serviceHandler{
	{name: "Typed", build: func(s *service, pool *pgxpool.Pool) outbox.Handler {
		return outbox.Typed(func(ctx context.Context, e *outbox.Event, _ struct{}) error {
			return pgx.BeginFunc(ctx, pool, func(tx pgx.Tx) error { return s.book(ctx, execOn(tx), e) })
		})
	}},
	{name: "TypedTx", once: true, managed: true, build: func(s *service, pool *pgxpool.Pool) outbox.Handler {
		book := func(ctx context.Context, tx pgx.Tx, e *outbox.Event, _ struct{}) error {
			return s.book(ctx, execOn(tx), e)
		}
		if s.handler.shared {
			return outbox.TypedTxBatch(pool, book)
		}
		return outbox.TypedTx(pool, book)
	}},
	{name: "TypedSQLTx", once: true, managed: true, build: func(s *service, pool *pgxpool.Pool) outbox.Handler {
		sqlDB := stdlib.OpenDBFromPool(pool)
		s.t.Cleanup(func() { _ = sqlDB.Close() })
		book := func(ctx context.Context, tx *sql.Tx, e *outbox.Event, _ struct{}) error {
			return s.book(ctx, execOnSQL(tx), e)
		}
		if s.handler.shared {
			return outbox.TypedSQLTxBatch(sqlDB, book)
		}
		return outbox.TypedSQLTx(sqlDB, book)
	}},
	{name: "Complete", once: true, build: func(s *service, pool *pgxpool.Pool) outbox.Handler {
		return outbox.HandlerFunc(func(ctx context.Context, e *outbox.Event) error {
			err := pgx.BeginFunc(ctx, pool, func(tx pgx.Tx) error {
				if err := outbox.Complete(ctx, tx); err != nil {
					return err
				}
				return s.book(ctx, execOn(tx), e)
			})
			if errors.Is(err, outbox.ErrAlreadyDelivered) {
				return nil
			}
			return err
		})
	}},
}

// variants returns h and, if there is one, its variant with shared transactions.
func (h serviceHandler) variants() []serviceHandler {
	if !h.managed {
		return []serviceHandler{h}
	}
	batch := h
	batch.name += "Batch"
	batch.shared = true
	return []serviceHandler{h, batch}
}

// passwordServer starts a private server on which every role but the superuser needs its password.
func passwordServer(t *testing.T) *temppg.Server {
	t.Helper()
	server := pgtest.Cluster(t)
	const rules = "local all postgres trust\nlocal all all scram-sha-256\n"
	if err := os.WriteFile(filepath.Join(server.DataDir(), "pg_hba.conf"), []byte(rules), 0o600); err != nil {
		t.Fatal(err)
	}
	if err := server.Restart(t.Context(), temppg.Fast); err != nil {
		t.Fatal(err)
	}
	return server
}

// newService creates a service's database on a [passwordServer].
func newService(t *testing.T, server *temppg.Server, pool servicePool, handler serviceHandler) *service {
	if pool.name != "plain" {
		withoutPooler(t, "this pool has its own way to the database")
	}
	s := &service{t: t, server: server, db: pgtest.DatabaseOn(t, server), handler: handler, timeout: never}
	s.hooks = func(*pgxpool.Config) {}
	s.before = func() {}
	s.during = func(context.Context, execFunc, *outbox.Event, int) error { return nil }
	s.db.SetDefaults(t, "idle_in_transaction_session_timeout = '5min'") // Neon's default
	s.login, s.main = s.db.AsWorker(t)
	s.db.Exec(t, `CREATE TABLE account AS SELECT generate_series(0, 1) AS id;
		CREATE TABLE ledger (event bigint, tenant text);
		CREATE SCHEMA acme CREATE TABLE ledger () INHERITS (public.ledger);
		CREATE SCHEMA globex CREATE TABLE ledger () INHERITS (public.ledger);
		GRANT USAGE ON SCHEMA acme, globex TO PUBLIC;
		GRANT ALL ON account, ledger, acme.ledger, globex.ledger TO PUBLIC`)
	pool.setUp(s)
	return s
}

// serviceReplica is one process of a service.
type serviceReplica struct {
	*running
	pool     *pgxpool.Pool
	networks []*netcut.Proxy // carry all its connections
}

func (s *service) start(opts ...outbox.SubscribeOption) *serviceReplica {
	s.t.Helper()
	r := &serviceReplica{}
	through := func(db *pgtest.DB) string {
		network := db.Proxy(s.t)
		network.Delay(s.delay)
		r.networks = append(r.networks, network)
		address, _ := url.Parse(db.Through(s.t, network)) // Through has parsed it before.
		query := address.Query()
		query.Set("sslmode", "disable")
		address.RawQuery = query.Encode()
		return address.String()
	}
	r.pool = poolOf(s.t, through(s.main), 4, s.hooks)
	cfg := outbox.Config{
		Pool: r.pool, Group: "billing", Single: s.single, PollInterval: time.Second,
		HandlerTimeout: s.timeout, ShutdownGrace: never, Retry: dispatch.Ladder(100 * time.Millisecond), MaxAttempts: 1000,
	}
	if s.direct != nil {
		cfg.ListenURL = through(s.direct)
	}
	if s.handler.once {
		opts = append(opts, outbox.Transactional())
	}
	handler := s.handler.build(s, r.pool)
	r.running = startWorker(s.t, cfg, func(w *outbox.Worker) {
		w.Use(s.selectTenant)
		w.Subscribe("Paid", "ledger", handler, opts...)
		w.Subscribe("Viewed", "analytics", outbox.HandlerFunc(func(context.Context, *outbox.Event) error { return nil }))
	})
	return r
}

// selectTenant is middleware that puts a payment's tenant into the context, and counts the calls.
func (s *service) selectTenant(next outbox.Handler) outbox.Handler {
	if outbox.SubscriberOf(next) != "ledger" {
		return next
	}
	call := func(ctx context.Context, e *outbox.Event, handle func(context.Context) error) error {
		_, overlaps := s.running.LoadOrStore(e.ID, true)
		defer s.running.Delete(e.ID)
		if overlaps {
			s.overlaps.Add(1)
		}
		if e.Attempt > 1 {
			s.retried.Store(true)
		}
		err := handle(context.WithValue(ctx, tenantKey{}, e.AggregateType))
		if err != nil {
			s.failedCalls.Add(1)
		}
		s.endedCalls.Add(1)
		return err
	}
	alone := outbox.HandlerFunc(func(ctx context.Context, e *outbox.Event) error {
		s.before()
		return call(ctx, e, func(ctx context.Context) error { return next.Handle(ctx, e) })
	})
	return batchMiddleware{alone, next, func(ctx context.Context, events []*outbox.Event, next dispatch.BatchFunc) error {
		s.sharedCalls.Add(1)
		if s.hasSchemas && slices.ContainsFunc(events, func(e *outbox.Event) bool { return e.AggregateType != events[0].AggregateType }) {
			return errors.New("two tenants cannot share a connection")
		}
		resume := timeout.Suspend(ctx) // A disturbance can take longer than a shared transaction may.
		s.before()
		resume()
		return call(ctx, events[0], func(ctx context.Context) error { return next(ctx, events) })
	}}
}

func (s *service) book(ctx context.Context, exec execFunc, e *outbox.Event) error {
	calls, _ := s.calls.LoadOrStore(e.ID, new(atomic.Int32))
	call := calls.(*atomic.Int32).Add(1)
	if err := s.during(ctx, exec, e, int(call)); err != nil {
		return fmt.Errorf("book: %w", err)
	}
	return exec(ctx, "INSERT INTO ledger VALUES ($1, $2)", e.ID, e.AggregateType)
}

// pay publishes a payment for each of n aggregates, whose types are the two tenants.
// For shared transactions, a second round of payments follows.
func (s *service) pay(n int) {
	payments := n
	if s.handler.shared {
		payments *= 2
	}
	s.db.Exec(s.t, "SELECT events.publish((ARRAY['acme', 'globex'])[g % $1 % 2 + 1], g % $1, 'Paid', '{}') FROM generate_series(1, $2::int) g", n, payments)
}

// view publishes an event whose handler needs no connection.
func (s *service) view() {
	s.db.Exec(s.t, "SELECT events.publish('page', gen_random_uuid(), 'Viewed', '{}')")
}

func (s *service) await(what string, condition func() bool) {
	s.t.Helper()
	pgtest.Eventually(s.t, func() error {
		if !condition() {
			return errors.New("still waiting for " + what)
		}
		return nil
	})
}

func (s *service) awaitBooked() {
	s.t.Helper()
	eventually(s.t, s.db.Pool, 0, "published_at IS NULL OR EXISTS (SELECT FROM events.outbox_owed) OR EXISTS (SELECT FROM events.outbox_receipt)")
}

// check waits until all events are delivered, and checks where and how often each was booked.
func (s *service) check() {
	s.t.Helper()
	s.awaitBooked()
	var missing, repeated, astray int
	err := s.db.Pool.QueryRow(s.t.Context(), `SELECT
		(SELECT count(*) FROM events.outbox WHERE event_type = 'Paid' AND id NOT IN (SELECT event FROM ledger)),
		(SELECT count(*) - count(DISTINCT event) FROM ledger),
		(SELECT count(*) FROM ledger WHERE $1 AND tableoid <> (tenant || '.ledger')::regclass)`,
		s.hasSchemas).Scan(&missing, &repeated, &astray)
	if err != nil {
		s.t.Errorf("read the ledger: %v", err)
	}
	if missing > 0 {
		s.t.Errorf("%d payments are missing from the ledger, want 0: their events count as delivered", missing)
	}
	if astray > 0 {
		s.t.Errorf("%d payments are in another tenant's schema, want 0: a handler's context chooses its connection", astray)
	}
	if s.handler.once && repeated > 0 {
		s.t.Errorf("%d payments are repeated, want 0: this handler takes effect exactly once", repeated)
	}
	if s.handler.shared && s.sharedCalls.Load() == 0 {
		s.t.Error("no events have shared a transaction, want some: this variant is meant to test sharing")
	}
	if s.handler.managed && s.retried.Load() {
		s.t.Error("an event has used an attempt, want none: the disturbance is not the event's fault")
	}
}
