package e2e_test

import (
	"context"
	"database/sql"
	"errors"
	"fmt"
	"net/http"
	"net/http/httptest"
	"strings"
	"sync"
	"sync/atomic"
	"testing"
	"time"

	"github.com/jackc/pgx/v5"
	"github.com/jackc/pgx/v5/pgxpool"
	"github.com/jackc/pgx/v5/stdlib"

	"github.com/outbox/outbox"
	"github.com/outbox/outbox/console"
	"github.com/outbox/outbox/dispatch"
	"github.com/outbox/outbox/internal/lab/testrig/pgtest"
	"github.com/outbox/outbox/internal/lab/testrig/tier"
)

// blocker makes handlers hold their connection until the test releases them.
type blocker struct {
	running atomic.Int32
	calls   atomic.Int32
	proceed chan struct{}
	release func()
}

func newBlocker() *blocker {
	b := &blocker{proceed: make(chan struct{})}
	b.release = sync.OnceFunc(func() { close(b.proceed) })
	return b
}

func (b *blocker) block() error {
	b.calls.Add(1)
	b.running.Add(1)
	defer b.running.Add(-1)
	<-b.proceed
	return nil
}

func (b *blocker) onPGX(context.Context, pgx.Tx, *outbox.Event, any) error  { return b.block() }
func (b *blocker) onSQL(context.Context, *sql.Tx, *outbox.Event, any) error { return b.block() }

func (b *blocker) await(t *testing.T, running int32) {
	t.Helper()
	pgtest.Eventually(t, func() error {
		if got := b.running.Load(); got != running {
			return fmt.Errorf("%d handlers run, want %d", got, running)
		}
		return nil
	})
}

func succeed(context.Context, pgx.Tx, *outbox.Event, any) error { return nil }

// backlog publishes events of one type, each in a different aggregate.
func backlog(t *testing.T, db *pgtest.DB, eventType string, events int) {
	t.Helper()
	db.Exec(t, "SELECT events.publish($1, g, $1, '{}') FROM generate_series(1, $2::int) g", eventType, events)
}

// occupy takes all connections of a pool, as a busy service does.
func occupy(t *testing.T, pool *pgxpool.Pool) (release func()) {
	t.Helper()
	var conns []*pgxpool.Conn
	for range pool.Stat().MaxConns() {
		conn, err := pool.Acquire(t.Context())
		if err != nil {
			t.Fatal(err)
		}
		conns = append(conns, conn)
	}
	release = func() {
		for _, conn := range conns {
			conn.Release()
		}
	}
	t.Cleanup(release)
	return release
}

func awaitReason(t *testing.T, w *running, reason string) {
	t.Helper()
	pgtest.Eventually(t, func() error {
		if h := w.Health(); !h.Degraded || !strings.Contains(h.Reason, reason) {
			return fmt.Errorf("the worker's health is %+v, want the reason %q", h, reason)
		}
		return nil
	})
}

func awaitLog(t *testing.T, w *running, name string) {
	t.Helper()
	pgtest.Eventually(t, func() error {
		if !strings.Contains(w.log.String(), name) {
			return fmt.Errorf("the log has no %s", name)
		}
		return nil
	})
}

// tenantPool is a service's own type around its pool.
type tenantPool struct{ pool *pgxpool.Pool }

func (p tenantPool) Begin(ctx context.Context) (pgx.Tx, error) { return p.pool.Begin(ctx) }

func TestBacklogLeavesHalfOfThePool(t *testing.T) {
	t.Parallel()
	for name, subscribe := range map[string]func(t *testing.T, w *outbox.Worker, pool *pgxpool.Pool, b *blocker){
		"TypedTx": func(_ *testing.T, w *outbox.Worker, pool *pgxpool.Pool, b *blocker) {
			w.Subscribe("Paid", "ledger", outbox.TypedTx(pool, b.onPGX))
		},
		"a definition": func(_ *testing.T, w *outbox.Worker, pool *pgxpool.Pool, b *blocker) {
			outbox.Define[any]("Paid", "Paid").SubscribeTx(w, "ledger", pool, b.onPGX)
		},
		"a type around the pool": func(_ *testing.T, w *outbox.Worker, pool *pgxpool.Pool, b *blocker) {
			w.Subscribe("Paid", "ledger", outbox.TypedTx(tenantPool{pool}, b.onPGX))
		},
		"a handler around TypedTx": func(_ *testing.T, w *outbox.Worker, pool *pgxpool.Pool, b *blocker) {
			inner := outbox.TypedTx(pool, b.onPGX)
			w.Subscribe("Paid", "ledger", outbox.HandlerFunc(inner.Handle), outbox.Transactional())
		},
		"database/sql on the pool": func(t *testing.T, w *outbox.Worker, pool *pgxpool.Pool, b *blocker) {
			sqlDB := stdlib.OpenDBFromPool(pool)
			t.Cleanup(func() { _ = sqlDB.Close() })
			w.Subscribe("Paid", "ledger", outbox.TypedSQLTx(sqlDB, b.onSQL))
		},
	} {
		t.Run(name, func(t *testing.T) {
			t.Parallel()
			db := pgtest.Database(t)
			pool := poolOf(t, db.URL, 4)
			b := newBlocker()
			defer b.release()
			mails, mail := collect()
			w := startWorker(t, outbox.Config{Pool: pool, HandlerTimeout: never}, func(w *outbox.Worker) {
				subscribe(t, w, pool, b)
				w.Subscribe("Placed", "mail", mail)
			})
			backlog(t, db, "Paid", 100)
			b.await(t, 2)

			// The worker marks the events of another subscriber, and is ready.
			publish1(t, db.Pool, newMessage("Placed"))
			receive(t, mails)
			eventually(t, db.Pool, 1, isDelivered)
			ctx, cancel := context.WithTimeout(t.Context(), waitTimeout)
			defer cancel()
			if err := w.Check(ctx); err != nil {
				t.Errorf("Check: %v", err)
			}
			if running := b.running.Load(); running != 2 {
				t.Errorf("%d handlers hold a connection, want 2", running)
			}

			b.release()
			eventually(t, db.Pool, 0, isUndelivered)
			if strings.Contains(w.log.String(), "event_failed") {
				t.Error("an event has failed")
			}
		})
	}
}

// Each handler also takes a second connection, which it must get at once.
func TestSQLDBWithoutALimitIsASmallPool(t *testing.T) {
	withoutPooler(t, "it counts the connections of its own *sql.DB")
	t.Parallel()
	for name, c := range map[string]struct {
		subscribers int
		wrapped     bool
		limit       int // set after Subscribe
		running     int32
	}{
		"one subscriber":          {subscribers: 1, running: 5},
		"a wrapped handler":       {subscribers: 1, wrapped: true, running: 5},
		"subscribers share it":    {subscribers: 5, running: 5},
		"too many subscribers":    {subscribers: 12, running: 9},
		"a larger limit applies":  {subscribers: 1, limit: 16, running: 8},
		"a smaller limit applies": {subscribers: 1, limit: 4, running: 2},
	} {
		t.Run(name, func(t *testing.T) {
			t.Parallel()
			db := pgtest.Database(t)
			sqlDB := stdlib.OpenDB(*db.Pool.Config().ConnConfig)
			t.Cleanup(func() { _ = sqlDB.Close() })
			b := newBlocker()
			defer b.release()
			h := outbox.TypedSQLTx(sqlDB, func(ctx context.Context, _ *sql.Tx, _ *outbox.Event, _ any) error {
				return errors.Join(sqlDB.PingContext(ctx), b.block())
			})
			if c.wrapped {
				h = outbox.HandlerFunc(h.Handle)
			}
			startWorker(t, outbox.Config{DatabaseURL: db.URL, HandlerTimeout: never}, func(w *outbox.Worker) {
				for i := range c.subscribers {
					w.Subscribe("Paid", fmt.Sprint("ledger", i), h, outbox.Transactional())
				}
				sqlDB.SetMaxOpenConns(c.limit)
			})
			backlog(t, db, "Paid", 20)
			b.await(t, c.running)
			if inUse := sqlDB.Stats().InUse; inUse != int(c.running) {
				t.Errorf("%d connections are in use, want %d", inUse, c.running)
			}
			b.release()
			eventually(t, db.Pool, 0, isUndelivered)
		})
	}
}

func TestTooManySubscribersLeaveOneConnection(t *testing.T) {
	t.Parallel()
	db := pgtest.Database(t)
	pool := poolOf(t, db.URL, 4)
	b := newBlocker()
	defer b.release()
	var last *running
	for _, group := range []string{"a", "b", "c", "d", "e"} {
		last = startWorker(t, outbox.Config{Pool: pool, Group: group, HandlerTimeout: never}, func(w *outbox.Worker) {
			w.Subscribe("Paid", "ledger", outbox.TypedTx(pool, b.onPGX))
		})
	}
	awaitLog(t, last, "pool_too_small")
	backlog(t, db, "Paid", 20)
	b.await(t, 3)
	ctx, cancel := context.WithTimeout(t.Context(), waitTimeout)
	defer cancel()
	err := pool.Ping(ctx)
	if err != nil {
		t.Errorf("the service gets no connection: %v", err)
	}
	b.release()
	eventually(t, db.Pool, 0, isUndelivered)
}

func TestSlowTransactionsStarveNoOtherSubscriber(t *testing.T) {
	t.Parallel()
	for _, c := range []struct{ size, slow, held int32 }{{3, 1, 1}, {4, 1, 2}, {4, 2, 2}, {7, 5, 5}} {
		t.Run(fmt.Sprintf("%d slow in a pool of %d", c.slow, c.size), func(t *testing.T) {
			t.Parallel()
			db := pgtest.Database(t)
			pool := poolOf(t, db.URL, c.size)
			slow := newBlocker()
			defer slow.release()
			startWorker(t, outbox.Config{Pool: pool, HandlerTimeout: never}, func(w *outbox.Worker) {
				for i := range c.slow {
					w.Subscribe("Paid", fmt.Sprint("slow", i), outbox.TypedTx(pool, slow.onPGX))
				}
				w.Subscribe("Placed", "quick", outbox.TypedTx(pool, succeed))
			})
			backlog(t, db, "Paid", 100)
			slow.await(t, c.held)
			backlog(t, db, "Placed", 50)
			eventually(t, db.Pool, 50, isDelivered)
		})
	}
}

// The handlers and their middleware take further connections of the pool.
func TestSmallPools(t *testing.T) {
	t.Parallel()
	for _, size := range []int32{1, 2, 3} {
		t.Run(fmt.Sprint(size), func(t *testing.T) {
			t.Parallel()
			db := pgtest.Database(t)
			pool := poolOf(t, db.URL, size)
			w := startWorker(t, outbox.Config{Pool: pool, HandlerTimeout: never}, func(w *outbox.Worker) {
				w.Use(func(next outbox.Handler) outbox.Handler {
					return outbox.HandlerFunc(func(ctx context.Context, e *outbox.Event) error {
						return errors.Join(pool.Ping(ctx), next.Handle(ctx, e))
					})
				})
				handler := outbox.TypedTx(pool, func(ctx context.Context, _ pgx.Tx, _ *outbox.Event, _ any) error {
					if size == 1 {
						return nil
					}
					return pool.Ping(ctx)
				})
				w.Subscribe("Paid", "a", handler)
				w.Subscribe("Paid", "b", handler)
			})
			backlog(t, db, "Paid", 50)
			eventually(t, db.Pool, 0, isUndelivered)
			if strings.Contains(w.log.String(), "event_failed") {
				t.Error("an event has failed")
			}
		})
	}
}

func TestConnectionThatBreaksDuringMiddleware(t *testing.T) {
	t.Parallel()
	db := pgtest.Database(t)
	network := db.Proxy(t)
	pool := poolOf(t, db.Through(t, network), 4)
	startWorker(t, outbox.Config{DatabaseURL: db.URL, Retry: dispatch.Ladder(never)}, func(w *outbox.Worker) {
		w.Use(func(next outbox.Handler) outbox.Handler {
			return outbox.HandlerFunc(func(ctx context.Context, e *outbox.Event) error {
				network.Cut()
				network.Heal()
				return next.Handle(ctx, e)
			})
		})
		w.Subscribe("Paid", "ledger", outbox.TypedTx(pool, succeed))
	})
	backlog(t, db, "Paid", 1)
	eventually(t, db.Pool, 1, isDelivered) // A failed attempt would never be retried.
}

func TestHandlersTakeTurnsOnOneConnection(t *testing.T) {
	t.Parallel()
	db := pgtest.Database(t)
	conn := db.At(appPool(t, db).Config().ConnString()).Connect(t)
	startWorker(t, outbox.Config{DatabaseURL: db.URL, Retry: dispatch.Ladder(never)}, func(w *outbox.Worker) {
		w.Subscribe("Paid", "ledger", outbox.TypedTx(conn, succeed))
	})
	backlog(t, db, "Paid", 50)
	eventually(t, db.Pool, 0, isUndelivered)
}

// handlerWaits is a pool's tracer. It receives the time at which a handler asks for a connection.
type handlerWaits chan time.Time

func (w handlerWaits) TraceAcquireStart(ctx context.Context, _ *pgxpool.Pool, _ pgxpool.TraceAcquireStartData) context.Context {
	if dispatch.CompletionOf(ctx) != nil && len(w) == 0 {
		w <- time.Now()
	}
	return ctx
}

func (handlerWaits) TraceAcquireEnd(context.Context, *pgxpool.Pool, pgxpool.TraceAcquireEndData) {}

func (handlerWaits) TraceQueryStart(ctx context.Context, _ *pgx.Conn, _ pgx.TraceQueryStartData) context.Context {
	return ctx
}

func (handlerWaits) TraceQueryEnd(context.Context, *pgx.Conn, pgx.TraceQueryEndData) {}

func TestFullPool(t *testing.T) {
	tier.In(t, tier.Slow, tier.Race, tier.Pooler)
	t.Parallel()
	const full = "the connection pool is full: all its connections (2) are in use"

	t.Run("is reported, and costs the handler neither an attempt nor its time", func(t *testing.T) {
		t.Parallel()
		db := pgtest.Database(t)
		waits := make(handlerWaits, 1)
		pool := poolOf(t, db.URL, 2, func(c *pgxpool.Config) { c.ConnConfig.Tracer = waits })
		deadlines := make(chan time.Time, 2) // before and after the wait for a connection
		w := startWorker(t, outbox.Config{Pool: pool, HandlerTimeout: never}, func(w *outbox.Worker) {
			w.Use(func(next outbox.Handler) outbox.Handler {
				return outbox.HandlerFunc(func(ctx context.Context, e *outbox.Event) error {
					deadline, _ := ctx.Deadline()
					deadlines <- deadline
					return next.Handle(ctx, e)
				})
			})
			w.Subscribe("Paid", "ledger", outbox.TypedTx(pool, func(ctx context.Context, _ pgx.Tx, _ *outbox.Event, _ any) error {
				deadline, _ := ctx.Deadline()
				deadlines <- deadline
				return nil
			}))
		})
		awaitHealthyOwner(t, w)
		awaitLog(t, w, "listener healthy")
		release := occupy(t, pool)
		backlog(t, db, "Paid", 1)
		awaitReason(t, w, full)
		awaitNotReady(t, w, full)

		c, err := console.New(console.Config{DB: pool, CallersAuthenticated: true})
		if err != nil {
			t.Fatal(err)
		}
		ctx, cancel := context.WithTimeout(t.Context(), time.Millisecond)
		defer cancel()
		page := httptest.NewRecorder()
		c.ServeHTTP(page, httptest.NewRequestWithContext(ctx, http.MethodGet, "/", nil))
		if page.Code != http.StatusServiceUnavailable || !strings.Contains(page.Body.String(), full) {
			t.Errorf("the console answers %d: %s", page.Code, page.Body)
		}

		waitingSince := <-waits
		waited := time.Since(waitingSince)
		release()
		eventually(t, db.Pool, 1, isDelivered)
		before := <-deadlines
		after := <-deadlines
		if moved := after.Sub(before); moved < waited {
			t.Errorf("the handler's deadline moved by %s, want at least its wait for a connection, %s", moved, waited)
		}
		awaitLog(t, w, "pool_recovered")
		if n := strings.Count(w.log.String(), `"pool_full"`); n != 1 {
			t.Errorf("pool_full was logged %d times", n)
		}
		w.checkNoAttemptUsed(db)
		holdsNow(t, db, "SELECT count(*) = 0 FROM events.outbox_attempt")
	})

	t.Run("of database/sql is reported, and does not hold up a stop", func(t *testing.T) {
		t.Parallel()
		db := pgtest.Database(t)
		sqlDB := stdlib.OpenDB(*appPool(t, db).Config().ConnConfig)
		defer sqlDB.Close()
		sqlDB.SetMaxOpenConns(2)
		for range 2 {
			conn, err := sqlDB.Conn(t.Context())
			if err != nil {
				t.Fatal(err)
			}
			defer conn.Close()
		}
		b := newBlocker()
		defer b.release()
		cfg := outbox.Config{DatabaseURL: db.URL, HandlerTimeout: never, ShutdownGrace: never}
		w := startWorker(t, cfg, func(w *outbox.Worker) { w.Subscribe("Paid", "ledger", outbox.TypedSQLTx(sqlDB, b.onSQL)) })
		backlog(t, db, "Paid", 10)
		awaitReason(t, w, full+"; raise SetMaxOpenConns")
		if err := w.stop(); err != nil {
			t.Fatal(err)
		}
		eventually(t, db.Pool, 10, "published_at IS NULL")
		checkFailures(t, db, 0, "true")
	})

	t.Run("costs a wrapped handler no attempt", func(t *testing.T) {
		t.Parallel()
		db := pgtest.Database(t)
		pool := poolOf(t, db.URL, 2)
		occupy(t, pool)
		startWorker(t, outbox.Config{DatabaseURL: db.URL, HandlerTimeout: 100 * time.Millisecond}, func(w *outbox.Worker) {
			w.Subscribe("Paid", "ledger", outbox.HandlerFunc(outbox.TypedTx(pool, succeed).Handle), outbox.Transactional())
			w.Subscribe("Placed", "ledger", outbox.TypedTx(tenantPool{pool}, succeed))
		})
		backlog(t, db, "Paid", 1)
		backlog(t, db, "Placed", 1)
		awaitFailures(t, db, 2, "retry_count = 0 AND last_error LIKE '%pool%'")
	})

	t.Run("is named at the start", func(t *testing.T) {
		t.Parallel()
		pool := poolOf(t, pgtest.Database(t).URL, 2)
		occupy(t, pool)
		w, err := outbox.NewWorker(configure(t, outbox.Config{Pool: pool, ConnectTimeout: 5 * time.Second}))
		if err != nil {
			t.Fatal(err)
		}
		if err := w.Run(t.Context()); err == nil || !strings.Contains(err.Error(), full) {
			t.Errorf("Run returned %v", err)
		}
	})

	t.Run("is not blamed for a silent database", func(t *testing.T) {
		t.Parallel()
		db := pgtest.Database(t)
		network := db.Proxy(t)
		pool := poolOf(t, db.Through(t, network), 2)
		w := startWorker(t, outbox.Config{Pool: pool}, subscribeByName("test"))
		network.Blackhole()
		defer network.Heal()
		for range 2 {
			go func() { _ = pool.Ping(t.Context()) }()
		}
		for range 2 {
			awaitNotReady(t, w, "reach the database")
		}
		if strings.Contains(w.log.String(), "pool_full") {
			t.Error("the log blames the pool")
		}
	})
}
