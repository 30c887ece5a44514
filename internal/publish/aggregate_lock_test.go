package publish_test

import (
	"context"
	"fmt"
	"math/rand/v2"
	"sync"
	"testing"
	"time"

	"github.com/jackc/pgx/v5"

	"github.com/outbox/outbox"
	"github.com/outbox/outbox/internal/lab/testrig/expect"
	"github.com/outbox/outbox/internal/lab/testrig/pgtest"
	"github.com/outbox/outbox/internal/pg/pgnames"
	"github.com/outbox/outbox/migrations"
)

var (
	booked       = outbox.Define[int]("Booked", "kontö")
	bookedLocked = booked.WithAggregateLock()
)

// lockers are the ways to publish for an account with its lock.
var lockers = map[string]func(ctx context.Context, tx pgx.Tx, account, data int) error{
	"Publish": func(ctx context.Context, tx pgx.Tx, account, data int) error {
		_, err := outbox.Publish(ctx, tx, bookedLocked.Message(account, data))
		return err
	},
	"PublishBatch": func(ctx context.Context, tx pgx.Tx, account, data int) error {
		_, err := outbox.PublishBatch(ctx, tx, []outbox.Message{placed(nil), bookedLocked.Message(account, data)})
		return err
	},
	"Queue": func(ctx context.Context, tx pgx.Tx, account, data int) error {
		var batch pgx.Batch
		if err := outbox.Queue(ctx, &batch, bookedLocked.Message(account, data)); err != nil {
			return err
		}
		return tx.SendBatch(ctx, &batch).Close()
	},
	"SQL with a number": sqlLocker("$1::int"),
	"SQL with text":     sqlLocker("$1::int::text"),
	"SQL with a UUID":   sqlLocker(`upper(events.aggregate_id(U&'kont\00f6', $1::int)::text)`),
}

func sqlLocker(id string) func(ctx context.Context, tx pgx.Tx, account, data int) error {
	return func(ctx context.Context, tx pgx.Tx, account, data int) error {
		_, err := tx.Exec(ctx, `SELECT events.publish(U&'kont\00f6', `+id+
			", 'Booked', to_jsonb($2::int), lock_aggregate => true)", account, data)
		return err
	}
}

func aggregateLocks(t *testing.T, db *pgtest.DB, granted bool) (n int) {
	t.Helper()
	expect.NoError(t, db.Pool.QueryRow(t.Context(), `
		SELECT count(*) FROM pg_locks l JOIN pg_database d ON d.oid = l.database
		WHERE datname = current_database() AND classid = $1::int::oid AND granted = $2`,
		pgnames.AggregateLock, granted).Scan(&n))
	return n
}

// wantWaiting checks that publish waits for the lock of account 42 before it draws an id, and takes
// no other lock.
func wantWaiting(t *testing.T, db *pgtest.DB, publish func() error) {
	t.Helper()
	ctx := t.Context()
	holder, err := db.Pool.Begin(ctx)
	expect.NoError(t, err)
	defer func() { _ = holder.Rollback(ctx) }()
	first, err := outbox.Publish(ctx, holder, bookedLocked.Message(42, 0))
	expect.NoError(t, err)
	done := make(chan error, 1)
	go func() { done <- publish() }()
	pgtest.Eventually(t, func() error {
		if len(done) > 0 {
			t.Fatalf("the publisher has returned %v, want it to wait for the aggregate's lock", <-done)
		}
		if n := aggregateLocks(t, db, false); n != 1 {
			return fmt.Errorf("%d sessions wait for the aggregate's lock, want 1", n)
		}
		return nil
	})
	next, err := outbox.PublishWithoutTransaction(ctx, db.Pool, bookedLocked.Message(43, 0))
	expect.NoError(t, err)
	if next != first+1 {
		t.Errorf("the waiting publisher has drawn an id between %d and %d", first, next)
	}
	expect.NoError(t, holder.Commit(ctx))
	expect.NoError(t, <-done)
	if n := aggregateLocks(t, db, true); n != 1 {
		t.Errorf("got %d locks, want 1: only one message has asked for a lock", n)
	}
}

func TestAggregateLockPrecedesTheID(t *testing.T) {
	t.Parallel()
	latin1 := pgtest.Encoded(t, "LATIN1")
	expect.NoError(t, migrations.Up(t.Context(), latin1.Pool.Config().ConnConfig, nil))
	db := pgtest.Database(t)
	for name, publish := range lockers {
		t.Run(name, func(t *testing.T) {
			for _, db := range []*pgtest.DB{db, latin1} {
				tx, err := db.Connect(t).Begin(t.Context())
				expect.NoError(t, err)
				wantWaiting(t, db, func() error { return publish(t.Context(), tx, 42, 0) })
				expect.NoError(t, tx.Rollback(t.Context()))
			}
		})
	}
	for name, begin := range drivers {
		t.Run(name, func(t *testing.T) {
			s := begin(t, db.URL)
			wantWaiting(t, db, func() error {
				_, err := s.publish(t.Context(), bookedLocked.Message(42, 0))
				return err
			})
			_, err := s.batch(t.Context(), []outbox.Message{bookedLocked.Message(1, 0), booked.Message(2, 0)})
			expect.NoError(t, err)
			if n := aggregateLocks(t, db, true); n != 2 {
				t.Errorf("%d locks after a batch, want 2", n)
			}
			expect.NoError(t, s.commit(t.Context()))
		})
	}
}

func TestAggregateLockIsOptional(t *testing.T) {
	t.Parallel()
	db := pgtest.Database(t)
	tx, err := db.Connect(t).Begin(t.Context())
	expect.NoError(t, err)
	_, err = outbox.Publish(t.Context(), tx, booked.Message(1, 0))
	expect.NoError(t, err)
	expect.NoError(t, outbox.Schedule(t.Context(), tx, "", time.Now(), bookedLocked.Message(1, 0)))
	execute(t, tx, `SELECT events.publish('a', 1, 'E'), events.publish('a', 1, 'E', attributes => '{}'),
		events.publish('a', 1, 'E', lock_aggregate => false)`)
	if n := aggregateLocks(t, db, true); n != 0 {
		t.Errorf("got %d locks, want none: no published event has asked for one", n)
	}
}

// Writers of every kind publish before their UPDATE, through a transaction pooler.
func TestLockedEventsHaveTheOrderOfTheirUpdates(t *testing.T) {
	t.Parallel()
	db := pgtest.Database(t)
	db.Exec(t, "CREATE TABLE accounts AS SELECT id, '[]'::jsonb AS history FROM generate_series(0, 1) id")
	pooled := db.PgBouncer(t).URL
	var writers sync.WaitGroup
	writer := 0
	for name, publish := range lockers {
		conn := connectInMode(t, pooled, pgx.QueryExecModeExec)
		writer++
		first := writer * 1000
		writers.Go(func() {
			for n := first; n < first+40; n++ {
				err := pgx.BeginFunc(t.Context(), conn, func(tx pgx.Tx) error {
					if err := publish(t.Context(), tx, n%2, n); err != nil {
						return err
					}
					_, err := tx.Exec(t.Context(), "UPDATE accounts SET history = history || to_jsonb($1::int) WHERE id = $2", n, n%2)
					return err
				})
				if err != nil {
					t.Errorf("%s: %v", name, err)
					return
				}
			}
		})
	}
	writers.Wait()
	var agreeing int
	expect.NoError(t, db.Pool.QueryRow(t.Context(), `SELECT count(*) FROM accounts a WHERE history = (
		SELECT jsonb_agg(payload -> 'data' ORDER BY id) FROM events.outbox
		WHERE aggregate_id = events.aggregate_id('kontö', a.id))`).Scan(&agreeing))
	if agreeing != 2 {
		t.Errorf("%d of 2 accounts agree with their events", agreeing)
	}
}

// All batches are stopped halfway through their locks. They would then deadlock if they locked in
// different orders.
func TestBatchesLockInAFixedOrder(t *testing.T) {
	t.Parallel()
	db := pgtest.Database(t)
	holder, err := db.Connect(t).Begin(t.Context())
	expect.NoError(t, err)
	expect.NoError(t, lockers["Publish"](t.Context(), holder, 0, 0))
	const batches = 4
	random := rand.New(rand.NewPCG(1, 2))
	done := make(chan error, batches)
	for range batches {
		var messages []outbox.Message
		for _, n := range random.Perm(60) {
			messages = append(messages, bookedLocked.Message(n/2, n))
		}
		conn := db.Connect(t)
		go func() {
			_, err := publishAll(t.Context(), conn, messages...)
			done <- err
		}()
	}
	pgtest.Eventually(t, func() error {
		if n := aggregateLocks(t, db, false) + len(done); n < batches {
			return fmt.Errorf("%d batches wait", n)
		}
		return nil
	})
	expect.NoError(t, holder.Rollback(t.Context()))
	for range batches {
		expect.NoError(t, <-done)
	}
	wantEvents(t, db.Pool, batches*60)
}
