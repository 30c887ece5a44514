package e2e_test

import (
	"context"
	"database/sql"
	"errors"
	"fmt"
	"runtime"
	"strings"
	"sync/atomic"
	"testing"
	"time"

	"github.com/jackc/pgx/v5"
	"github.com/jackc/pgx/v5/pgxpool"
	_ "github.com/lib/pq"

	"github.com/outbox/outbox"
	"github.com/outbox/outbox/dispatch"
	"github.com/outbox/outbox/event"
	"github.com/outbox/outbox/internal/lab/testrig/pgtest"
)

const (
	// sharedEvents is the backlog of a sharedLedger. Its ten aggregates take turns.
	sharedEvents = 100
	// culprit is the second event of an aggregate, with others around it in the first transaction.
	culprit       = 12
	behindCulprit = 8
)

// sharedLedger is a subscriber that books a backlog in shared transactions.
type sharedLedger struct {
	*pgtest.DB
	t *testing.T
	// after runs when an event has been booked, in its transaction.
	after func(ctx context.Context, tx ledgerTx, e *outbox.Event) error
}

type ledgerTx struct {
	exec             execFunc
	commit, rollback func() error
}

func newSharedLedger(t *testing.T) *sharedLedger {
	l := &sharedLedger{DB: pgtest.Database(t), t: t}
	l.after = func(context.Context, ledgerTx, *outbox.Event) error { return nil }
	l.Exec(t, `CREATE TABLE booked (place serial, event bigint, attempt int, tx bigint DEFAULT txid_current());
		CREATE TABLE total (key int UNIQUE DEFERRABLE INITIALLY DEFERRED, n int DEFAULT 0);
		INSERT INTO total VALUES (0), (1)`)
	l.Exec(t, "SELECT events.publish('order', i % 10, 'Paid', '{}') FROM generate_series(1, $1::int) i", sharedEvents)
	return l
}

func (l *sharedLedger) book(ctx context.Context, tx ledgerTx, e *outbox.Event) error {
	if outbox.CausationID(ctx) != e.PublicID.String() {
		l.t.Errorf("event %d has the context of another event", e.ID)
	}
	err := tx.exec(ctx, "INSERT INTO booked (event, attempt) VALUES ($1, $2)", e.ID, e.Attempt)
	if err != nil {
		return err
	}
	return l.after(ctx, tx, e)
}

func (l *sharedLedger) onPGX(ctx context.Context, tx pgx.Tx, e *outbox.Event, _ struct{}) error {
	return l.book(ctx, ledgerTx{execOn(tx), func() error { return tx.Commit(ctx) }, func() error { return tx.Rollback(ctx) }}, e)
}

func (l *sharedLedger) onSQL(ctx context.Context, tx *sql.Tx, e *outbox.Event, _ struct{}) error {
	return l.book(ctx, ledgerTx{execOnSQL(tx), tx.Commit, tx.Rollback}, e)
}

// handler uses a pgx pool, or a driver of database/sql.
func (l *sharedLedger) handler(driver string) outbox.Handler {
	if driver == "pool" {
		return outbox.TypedTxBatch(poolOf(l.t, l.URL, 4), l.onPGX)
	}
	return outbox.TypedSQLTxBatch(l.open(driver), l.onSQL)
}

func (l *sharedLedger) open(driver string) *sql.DB {
	address := mainAddress(l.t, l.URL)
	if *behindPooler && driver == "pgx" {
		address = unprepared(address)
	}
	db, err := sql.Open(driver, address)
	if err != nil {
		l.t.Fatal(err)
	}
	l.t.Cleanup(func() { _ = db.Close() })
	db.SetMaxOpenConns(4)
	return db
}

func (l *sharedLedger) start(h outbox.Handler, middleware ...outbox.Middleware) *running {
	cfg := outbox.Config{DatabaseURL: l.URL, Concurrency: 2, HandlerTimeout: never, Retry: outbox.Ladder(never)}
	return startWorker(l.t, cfg, func(w *outbox.Worker) {
		w.Use(middleware...)
		w.Subscribe("Paid", "ledger", h, outbox.Transactional())
	})
}

func (l *sharedLedger) await(condition string) {
	l.t.Helper()
	pgtest.Eventually(l.t, func() error {
		var holds bool
		err := l.Pool.QueryRow(l.t.Context(), condition).Scan(&holds)
		if err == nil && !holds {
			return errors.New("not true: " + condition)
		}
		return err
	})
}

// awaitBooked waits until n events are booked once, in order, and all but the culprit at the first
// attempt.
func (l *sharedLedger) awaitBooked(n int) {
	l.t.Helper()
	l.await(fmt.Sprintf(`SELECT count(*) = %d AND bool_and(event > previous AND (attempt = 1 OR event = %d))
		FROM (SELECT *, lag(event, 1, 0) OVER (PARTITION BY event %% 10 ORDER BY place) AS previous FROM booked) b`, n, culprit))
}

func (l *sharedLedger) awaitDone() {
	l.t.Helper()
	eventually(l.t, l.Pool, 0, isUndelivered+" OR EXISTS (SELECT FROM events.outbox_receipt)")
	l.awaitBooked(sharedEvents)
}

// timedOut reports whether sharing was suspended, as it can be on an overloaded machine.
func timedOut(w *running) bool { return strings.Contains(w.log.String(), "transaction took") }

// TestOnlyTheCulpritFails lets one event fail in each way that a handler can.
func TestOnlyTheCulpritFails(t *testing.T) {
	t.Parallel()
	type failure = func(context.Context, ledgerTx) error
	send := func(statement string) failure {
		return func(ctx context.Context, tx ledgerTx) error {
			_ = tx.exec(ctx, statement)
			return nil
		}
	}
	for name, c := range map[string]struct {
		fail   failure
		booked int // the number of events from the culprit on that take effect, as under TypedTx
	}{
		"error":               {fail: func(context.Context, ledgerTx) error { return errors.New("no") }},
		"permanent":           {func(context.Context, ledgerTx) error { return outbox.Permanent(errors.New("no")) }, behindCulprit},
		"false duplicate":     {fail: func(context.Context, ledgerTx) error { return outbox.ErrAlreadyDelivered }},
		"panic":               {fail: func(context.Context, ledgerTx) error { panic("no") }},
		"Goexit":              {fail: func(context.Context, ledgerTx) error { runtime.Goexit(); return nil }},
		"ignored error":       {fail: send("SELECT 1/0")},
		"deferred constraint": {fail: send("INSERT INTO total VALUES (0)")},
		"lost session":        {fail: send("SELECT pg_terminate_backend(pg_backend_pid())")},
		"Rollback":            {fail: func(_ context.Context, tx ledgerTx) error { return tx.rollback() }},
		"ROLLBACK":            {fail: send("ROLLBACK")},
		"Commit":              {func(_ context.Context, tx ledgerTx) error { return tx.commit() }, 1},
		"COMMIT":              {send("COMMIT"), 1},
	} {
		for _, driver := range []string{"pool", "pgx", "postgres"} {
			t.Run(name+"/"+driver, func(t *testing.T) {
				t.Parallel()
				l := newSharedLedger(t)
				var calls atomic.Int32
				l.after = func(ctx context.Context, tx ledgerTx, e *outbox.Event) error {
					if e.ID != culprit {
						return nil
					}
					calls.Add(1)
					return c.fail(ctx, tx)
				}
				w := l.start(l.handler(driver))
				awaitFailures(t, l.DB, 1, fmt.Sprint("retry_count > 0 AND id = ", culprit))
				l.awaitBooked(sharedEvents - 1 - behindCulprit + c.booked)
				if calls.Load() < 2 && !timedOut(w) {
					t.Error("the culprit did not run both in a shared transaction and alone")
				}
			})
		}
	}
}

// A handler that begins another transaction must not make the others' events look delivered. Its
// own event has no receipt, so it must not count as delivered either, nor repeat without end.
func TestReplacedSharedTransaction(t *testing.T) {
	t.Parallel()
	l := newSharedLedger(t)
	l.after = func(ctx context.Context, tx ledgerTx, e *outbox.Event) error {
		if e.ID != culprit {
			return nil
		}
		return tx.exec(ctx, fmt.Sprintf("ROLLBACK AND CHAIN; INSERT INTO booked (event, attempt) VALUES (%d, 1)", culprit))
	}
	l.start(l.handler("pool"))
	awaitRows(t, l.Pool, "events.outbox_owed", 1, fmt.Sprintf("outbox_id = %d AND next_retry_at = 'infinity'", culprit))
	eventually(t, l.Pool, 1, isUndelivered+" OR EXISTS (SELECT FROM events.outbox_receipt)")
	awaitRows(t, l.Pool, "booked", 2, fmt.Sprint("event = ", culprit))
	l.Exec(t, "DELETE FROM booked WHERE event = $1", culprit)
	l.awaitBooked(sharedEvents - 1)
}

func TestHangingEventHoldsUpOnlyItsAggregate(t *testing.T) {
	t.Parallel()
	const lock = "SELECT pg_advisory_xact_lock(1)"
	for name, hang := range map[string]func(context.Context, ledgerTx, *blocker) error{
		"in Go":          func(_ context.Context, _ ledgerTx, b *blocker) error { return b.block() },
		"in a statement": func(ctx context.Context, tx ledgerTx, _ *blocker) error { return tx.exec(ctx, lock) },
		"without its context": func(_ context.Context, tx ledgerTx, _ *blocker) error {
			return tx.exec(context.Background(), lock)
		},
	} {
		for _, driver := range []string{"pool", "pgx", "postgres"} {
			t.Run(name+"/"+driver, func(t *testing.T) {
				t.Parallel()
				l := newSharedLedger(t)
				holder := l.Connect(t)
				if _, err := holder.Exec(t.Context(), "SELECT pg_advisory_lock(1)"); err != nil {
					t.Fatal(err)
				}
				b := newBlocker()
				defer b.release()
				var running [10]atomic.Int32
				l.after = func(ctx context.Context, tx ledgerTx, e *outbox.Event) error {
					calls := running[e.ID%10].Add(1)
					defer running[e.ID%10].Add(-1)
					if calls > 1 {
						t.Errorf("event %d overlaps another call of its aggregate", e.ID)
					}
					if e.ID != culprit {
						return nil
					}
					return hang(ctx, tx, b)
				}
				w := l.start(l.handler(driver))
				l.await(fmt.Sprintf("SELECT count(*) = 90 FROM booked WHERE event %% 10 <> %d", culprit%10))
				// If the hanging transaction has no other aggregate, the rest ends before its timeout.
				w.waitForLog("sharing_off")
				b.release()
				_ = holder.Close(t.Context())
				l.awaitDone()
				if n := strings.Count(w.log.String(), "sharing_off"); n != 1 {
					t.Errorf("sharing_off was logged %d times", n)
				}
			})
		}
	}
}

func TestSharedTransactionsThatDeadlock(t *testing.T) {
	t.Parallel()
	l := newSharedLedger(t)
	both := newBlocker()
	defer both.release()
	l.after = func(ctx context.Context, tx ledgerTx, e *outbox.Event) error {
		// The first two transactions begin with the events 1 and 6, and so with different rows.
		err := tx.exec(ctx, "UPDATE total SET n = n + 1 WHERE key = $1", e.ID%2)
		_ = both.block()
		return err
	}
	w := l.start(l.handler("pool"))
	both.await(t, 2)
	both.release()
	l.awaitDone()
	l.await(fmt.Sprintf("SELECT sum(n) = %d FROM total", sharedEvents))
	awaitLog(t, w, "sharing_off")
}

func TestSharedTransactionHonoursEarlierReceipts(t *testing.T) {
	t.Parallel()
	l := newSharedLedger(t)
	l.Exec(t, `INSERT INTO booked (event, attempt) SELECT id, 1 FROM unnest('{2, 3, 12, 7}'::int[]) id;
		SELECT events.outbox_complete(event, 'app/ledger') FROM booked`)
	l.start(l.handler("pool"))
	l.awaitDone()
}

// A shared transaction of a release that was replaced meanwhile must not commit.
func TestSharedTransactionIsFenced(t *testing.T) {
	t.Parallel()
	l := newSharedLedger(t)
	var replaced atomic.Bool
	l.after = func(ctx context.Context, tx ledgerTx, e *outbox.Event) error {
		if e.ID != culprit || replaced.Load() {
			return nil
		}
		replaced.Store(true)
		_, err := l.Pool.Exec(ctx, "UPDATE events.outbox_subscriber SET registration = NULL")
		return errors.Join(err, tx.exec(ctx, "UPDATE total SET n = 1"))
	}
	l.start(l.handler("pool"))
	l.awaitDone()
	l.await("SELECT sum(n) = 0 FROM total")
}

// batchMiddleware is an [outbox.BatchWrapper].
type batchMiddleware struct {
	outbox.Handler
	next   outbox.Handler
	around func(ctx context.Context, events []*outbox.Event, next dispatch.BatchFunc) error
}

func (m batchMiddleware) WrapBatch(next dispatch.BatchFunc) dispatch.BatchFunc {
	return func(ctx context.Context, events []*outbox.Event) error { return m.around(ctx, events, next) }
}

func TestWhatTurnsSharingOff(t *testing.T) {
	t.Parallel()
	wrap := func(next outbox.Handler) outbox.Handler { return outbox.HandlerFunc(next.Handle) }
	around := func(f func(context.Context, []*outbox.Event, dispatch.BatchFunc) error) func(*sharedLedger) *running {
		return func(l *sharedLedger) *running {
			return l.start(l.handler("pool"), func(next outbox.Handler) outbox.Handler { return batchMiddleware{next, next, f} })
		}
	}
	for reason, start := range map[string]func(l *sharedLedger) *running{
		"wrapped in another handler": func(l *sharedLedger) *running { return l.start(wrap(l.handler("pool"))) },
		"a hook of the pool": func(l *sharedLedger) *running {
			pool := poolOf(l.t, l.URL, 4, func(config *pgxpool.Config) {
				config.PrepareConn = func(ctx context.Context, _ *pgx.Conn) (bool, error) {
					_, _ = event.FromContext(ctx)
					return true, nil
				}
			})
			return l.start(outbox.TypedTxBatch(pool, l.onPGX))
		},
		"in a row": around(func(context.Context, []*outbox.Event, dispatch.BatchFunc) error { return errors.New("no") }),
	} {
		t.Run(reason, func(t *testing.T) {
			t.Parallel()
			l := newSharedLedger(t)
			w := start(l)
			l.awaitDone()
			l.await("SELECT count(DISTINCT tx) = count(*) FROM booked")
			logged := 0
			for line := range strings.Lines(w.log.String()) {
				if strings.Contains(line, reason) && !strings.Contains(line, `"debug"`) {
					logged++
				}
			}
			if logged != 1 && !timedOut(w) {
				t.Errorf("the reason was logged %d times", logged)
			}
		})
	}
}

// Definitions share a transaction across types and versions, even if their handlers check
// constraints early and take a role without Outbox's grants.
func TestDefinitionsShareTransactions(t *testing.T) {
	t.Parallel()
	paid := outbox.Define[struct{}]("Paid", "order")
	refunded := outbox.Define[struct{}]("Refunded", "order", outbox.Version(2), outbox.LiftFrom(1, func(int) struct{} { return struct{}{} }))
	for name, subscribe := range map[string]func(*sharedLedger, *outbox.Worker){
		"pgx": func(l *sharedLedger, w *outbox.Worker) {
			pool := appPool(l.t, l.DB)
			paid.SubscribeTxBatch(w, "ledger", pool, l.onPGX)
			refunded.SubscribeTxBatch(w, "ledger", pool, l.onPGX)
		},
		"sql": func(l *sharedLedger, w *outbox.Worker) {
			db := l.open("postgres")
			paid.SubscribeSQLTxBatch(w, "ledger", db, l.onSQL)
			refunded.SubscribeSQLTxBatch(w, "ledger", db, l.onSQL)
		},
	} {
		t.Run(name, func(t *testing.T) {
			t.Parallel()
			l := newSharedLedger(t)
			l.Exec(t, `UPDATE events.outbox SET event_type = 'Refunded', payload = payload || '{"data": 1}' WHERE id % 3 = 0;
				GRANT ALL ON booked, booked_place_seq TO PUBLIC`)
			l.after = func(ctx context.Context, tx ledgerTx, _ *outbox.Event) error {
				return tx.exec(ctx, "SET CONSTRAINTS ALL IMMEDIATE; SET LOCAL ROLE pg_read_all_stats")
			}
			w := startWorker(t, outbox.Config{DatabaseURL: l.URL, Group: "billing", Since: time.Unix(0, 0), Concurrency: 1}, func(w *outbox.Worker) {
				w.Use(func(next outbox.Handler) outbox.Handler { return next })
				subscribe(l, w)
			})
			l.awaitDone()
			if !timedOut(w) {
				l.await("SELECT EXISTS (SELECT FROM booked GROUP BY tx HAVING count(DISTINCT event % 3) = 3)")
			}
		})
	}
}
