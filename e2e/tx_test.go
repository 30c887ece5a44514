package e2e_test

import (
	"context"
	"errors"
	"math/rand/v2"
	"strings"
	"sync"
	"sync/atomic"
	"testing"
	"time"

	"github.com/jackc/pgx/v5"

	"github.com/outbox/outbox"
	"github.com/outbox/outbox/dispatch"
	"github.com/outbox/outbox/internal/lab/testrig/pgtest"
)

type transfer struct {
	Amount int `json:"amount"`
}

// Transactional handlers book transfers while workers are replaced and sessions are terminated. The
// total must be exact.
func TestTypedTxBooksOnce(t *testing.T) {
	t.Parallel()
	db := pgtest.Database(t)
	ctx := t.Context()
	if _, err := db.Pool.Exec(ctx, "CREATE TABLE account (name text PRIMARY KEY, balance bigint NOT NULL); INSERT INTO account VALUES ('a', 0), ('b', 0)"); err != nil {
		t.Fatal(err)
	}
	book := func(ctx context.Context, tx pgx.Tx, _ *outbox.Event, move transfer) error {
		_, err := tx.Exec(ctx, "UPDATE account SET balance = balance + CASE name WHEN 'a' THEN -$1::bigint ELSE $1::bigint END", move.Amount)
		return err
	}
	mainAddress(t, db.URL) // A pooler must start on the test's goroutine.
	var starts atomic.Int64
	start := func() (stop func()) {
		running, cancel := context.WithCancel(ctx)
		var ended sync.WaitGroup
		ended.Go(func() {
			for running.Err() == nil {
				pool := poolOf(t, db.URL, 8)
				w, err := outbox.NewWorker(configure(t, outbox.Config{Pool: pool, Retry: dispatch.Ladder(10 * time.Millisecond), MaxAttempts: 1_000_000, ShutdownGrace: 20 * time.Millisecond}))
				if err != nil {
					t.Error(err)
					return
				}
				handlers := []outbox.Handler{outbox.TypedTx(pool, book), outbox.TypedTxBatch(pool, book)}
				turn := starts.Add(1)
				w.Subscribe("Transferred", "ledger", handlers[turn%2])
				w.Subscribe("Transferred", "receipts", outbox.HandlerFunc(func(context.Context, *outbox.Event) error {
					if rand.IntN(5) == 0 {
						return errors.New("not now")
					}
					return nil
				}))
				_ = w.Run(running) // Run fails if a session is terminated during startup.
				pool.Close()
			}
		})
		return func() { cancel(); ended.Wait() }
	}
	workers := []func(){start(), start()}
	for range 60 {
		_, _ = db.Pool.Exec(ctx, `INSERT INTO events.outbox (aggregate_type, aggregate_id, event_type, payload)
					SELECT 'account', md5((random() * 20)::int::text)::uuid, 'Transferred', jsonb_build_object('version', 1, 'data', jsonb_build_object('amount', i))
					FROM generate_series(1, 30) i`)
		time.Sleep(time.Duration(rand.IntN(40)) * time.Millisecond)
		if rand.IntN(4) == 0 {
			_, _ = db.Pool.Exec(ctx, `SELECT pg_terminate_backend(pid) FROM pg_stat_activity
						WHERE datname = current_database() AND pid <> pg_backend_pid() AND random() < 0.3`)
		}
		if rand.IntN(10) == 0 {
			i := rand.IntN(2)
			workers[i]()
			workers[i] = start()
		}
	}
	eventually(t, db.Pool, 0, "published_at IS NULL OR EXISTS (SELECT FROM events.outbox_owed) OR EXISTS (SELECT FROM events.outbox_receipt)")
	for _, stop := range workers {
		stop()
	}
	var a, b, want int
	if err := db.Pool.QueryRow(ctx, `SELECT (SELECT balance FROM account WHERE name = 'a'), (SELECT balance FROM account WHERE name = 'b'),
				(SELECT sum((payload -> 'data' ->> 'amount')::int) FROM events.outbox)`).Scan(&a, &b, &want); err != nil {
		t.Fatal(err)
	}
	if a != -want || b != want {
		t.Errorf("the accounts have %d and %d, want %d", a, b, want)
	}
}

func TestComplete(t *testing.T) {
	t.Parallel()
	run := func(t *testing.T, db *pgtest.DB, h outbox.Handler, opts ...outbox.SubscribeOption) *running {
		t.Helper()
		w := startWorker(t, outbox.Config{DatabaseURL: db.URL, Retry: dispatch.Ladder(never)}, func(w *outbox.Worker) { w.Subscribe("Placed", "test", h, opts...) })
		publish1(t, db.Pool, newMessage("Placed"))
		return w
	}
	t.Run("an error undoes what the handler did", func(t *testing.T) {
		t.Parallel()
		db := pgtest.Database(t)
		run(t, db, outbox.TypedTx(appPool(t, db), func(ctx context.Context, tx pgx.Tx, _ *outbox.Event, _ any) error {
			_, err := tx.Exec(ctx, "CREATE TABLE done ()")
			return errors.Join(err, errors.New("no"))
		}))
		awaitFailures(t, db, 1, "retry_count = 1 AND last_error = 'no' AND to_regclass('done') IS NULL AND NOT EXISTS (SELECT FROM events.outbox_receipt)")
	})
	t.Run("what is wrong is said", func(t *testing.T) {
		t.Parallel()
		elsewhere := pgtest.Database(t)
		empty := pgtest.Database(t)
		if _, err := elsewhere.Pool.Exec(t.Context(), "UPDATE events.outbox_meta SET namespace = gen_random_uuid()"); err != nil {
			t.Fatal(err)
		}
		publish1(t, elsewhere.Pool, newMessage("Placed")) // with the same id
		for want, try := range map[string]struct {
			h    outbox.Handler
			opts []outbox.SubscribeOption
		}{
			"is not in the database that the event comes from": {h: outbox.TypedTx(appPool(t, elsewhere), func(context.Context, pgx.Tx, *outbox.Event, any) error { return nil })},
			"event 1 does not exist in database":               {h: outbox.TypedTx(appPool(t, empty), func(context.Context, pgx.Tx, *outbox.Event, any) error { return nil })},
			"returned nil without Complete":                    {h: outbox.HandlerFunc(func(context.Context, *outbox.Event) error { return nil }), opts: []outbox.SubscribeOption{outbox.Transactional()}},
			"subscribed with outbox.Transactional": {h: outbox.HandlerFunc(func(ctx context.Context, _ *outbox.Event) error {
				return pgx.BeginFunc(ctx, elsewhere.Pool, func(tx pgx.Tx) error { return outbox.Complete(ctx, tx) })
			})},
			"needs a transaction that is READ COMMITTED": {h: outbox.HandlerFunc(func(ctx context.Context, _ *outbox.Event) error {
				return pgx.BeginTxFunc(ctx, elsewhere.Pool, pgx.TxOptions{IsoLevel: pgx.Serializable}, func(tx pgx.Tx) error { return outbox.Complete(ctx, tx) })
			}), opts: []outbox.SubscribeOption{outbox.Transactional()}},
		} {
			db := pgtest.Database(t)
			run(t, db, try.h, try.opts...)
			awaitFailures(t, db, 1, "retry_count = 1 AND last_error LIKE '%"+strings.ReplaceAll(want, "'", "''")+"%'")
		}
	})
}
