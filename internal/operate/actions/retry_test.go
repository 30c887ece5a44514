package actions_test

import (
	"context"
	"errors"
	"fmt"
	"maps"
	"slices"
	"testing"

	"github.com/jackc/pgx/v5"
	"github.com/jackc/pgx/v5/pgconn"

	"github.com/outbox/outbox/internal/lab/testrig/fixture"
	"github.com/outbox/outbox/internal/lab/testrig/pgtest"
	"github.com/outbox/outbox/internal/operate/actions"
	"github.com/outbox/outbox/internal/operate/inspect"
	"github.com/outbox/outbox/internal/operate/states"
	"github.com/outbox/outbox/internal/operate/transaction"
	"github.com/outbox/outbox/internal/pg/errtext"
	"github.com/outbox/outbox/internal/pg/pgnames"
)

func TestRedrive(t *testing.T) {
	t.Parallel()

	t.Run("makes dead letters due in id order and keeps their retry counts", func(t *testing.T) {
		t.Parallel()
		db := pgtest.Database(t)
		var ids []int64
		for range 5 {
			ids = append(ids, fixture.AddEvent(t, db, 1, fixture.IsDead))
		}
		fixture.AddEvent(t, db, 1, fixture.IsPublished)
		fixture.AddEvent(t, db, 1, fixture.IsPublished)
		fixture.AddEvent(t, db, 2, fixture.IsDead) // This one is not retried.
		listening := db.Connect(t)
		if _, err := listening.Exec(t.Context(), "LISTEN "+pgnames.RetryChannel); err != nil {
			t.Fatal(err)
		}

		done, err := actions.Retry(t.Context(), db.Pool, fixture.WholeEvents(ids[3], ids[0], ids[3], ids[1], ids[2]), actions.Order{})
		if err != nil || done.Parts != 4 {
			t.Fatalf("got %+v, error %v", done, err)
		}
		if want := map[int64]int64{ids[0]: 2, ids[1]: 2, ids[2]: 2, ids[3]: 2}; !maps.Equal(done.Overtaken, want) {
			t.Errorf("overtaken %v, want %v", done.Overtaken, want)
		}
		if _, err := listening.WaitForNotification(t.Context()); err != nil {
			t.Errorf("workers were not notified: %v", err)
		}
		due := fixture.QueryValue[[]int64](t, db, "SELECT array_agg(id ORDER BY next_retry_at, id DESC) FROM events.outbox WHERE next_retry_at <= now() AND retry_count = 10")
		if !slices.Equal(due, ids[:4]) {
			t.Errorf("due events are %v, want %v", due, ids[:4])
		}
	})

	t.Run("rejects events that are not dead letters and leaves them unchanged", func(t *testing.T) {
		t.Parallel()
		db := pgtest.Database(t)
		dead := fixture.AddEvent(t, db, 1, fixture.IsDead)
		pending := fixture.AddEvent(t, db, 2, fixture.IsPending)
		retrying := fixture.AddEvent(t, db, 3, fixture.IsRetrying)
		published := fixture.AddEvent(t, db, 4, fixture.IsPublished)
		before := fixture.EventStates(t, db)
		_, err := inspect.Choose(t.Context(), db.Pool, []int64{dead, pending, retrying, published, 4711}, states.Dead, "")
		wrong, ok := errors.AsType[*inspect.StateError](err)
		if !ok || !slices.Equal(wrong.Missing, []int64{4711}) ||
			!maps.Equal(wrong.Other, map[int64]states.State{
				pending:   states.Pending,
				retrying:  states.Retrying,
				published: states.Published,
			}) {
			t.Errorf("%v", err)
		}
		done, err := actions.Retry(t.Context(), db.Pool, fixture.WholeEvents(pending, published, 4711), actions.Order{})
		if err != nil || done.Parts != 0 {
			t.Errorf("got %+v, error %v", done, err)
		}
		if after := fixture.EventStates(t, db); !maps.Equal(before, after) {
			t.Errorf("states were %v, are %v", before, after)
		}
	})

	t.Run("retries all matches across several batches", func(t *testing.T) {
		t.Parallel()
		db := pgtest.Database(t)
		db.Exec(t, `INSERT INTO events.outbox (aggregate_type, aggregate_id, event_type, payload, retry_count, next_retry_at)
			SELECT 'order', gen_random_uuid(), CASE WHEN i % 2 = 0 THEN 'Placed' ELSE 'Paid' END, '{}', 10, 'infinity' FROM generate_series(1, 2400) i`)
		done, err := actions.Retry(t.Context(), db.Pool, fixture.FindParts(t, db.Pool, inspect.Filter{State: states.Dead, EventType: "Paid"}), actions.Order{})
		if err != nil || done.Parts != 1200 || len(done.Overtaken) != 0 {
			t.Fatalf("got %+v, error %v", done, err)
		}
		if n := fixture.QueryValue[int](t, db, "SELECT count(*) FROM events.outbox WHERE event_type = 'Paid' AND next_retry_at <= now()"); n != 1200 {
			t.Errorf("%d are due", n)
		}
		if n := fixture.QueryValue[int](t, db, "SELECT count(DISTINCT next_retry_at) FROM events.outbox WHERE next_retry_at <= now()"); n != 1200 {
			t.Errorf("they have %d different times, want one each", n)
		}
		if n := fixture.QueryValue[int](t, db, "SELECT count(*) FROM events.outbox WHERE event_type = 'Placed' AND next_retry_at = 'infinity'"); n != 1200 {
			t.Errorf("%d others are dead, want them all", n)
		}
	})

	t.Run("reports events that an earlier event blocks", func(t *testing.T) {
		t.Parallel()
		db := pgtest.Database(t)
		blocking := fixture.AddEvent(t, db, 1, fixture.IsRetrying)
		free := fixture.AddEvent(t, db, 2, fixture.IsDead)
		first := fixture.AddEvent(t, db, 1, fixture.IsDead)
		second := fixture.AddEvent(t, db, 1, fixture.IsDead)
		// An event whose retry is already due is not reported as a blocker.
		due := fixture.AddEvent(t, db, 3, "retry_count = 1, next_retry_at = now()")
		behind := fixture.AddEvent(t, db, 3, fixture.IsDead)
		done, err := actions.Retry(t.Context(), db.Pool, fixture.WholeEvents(free, first, second, behind), actions.Order{})
		if want := map[int64]int64{first: blocking, second: blocking}; err != nil || !maps.Equal(done.Waiting, want) {
			t.Errorf("%v (%v), want %v; %d is due", done.Waiting, err, want, due)
		}
	})

	t.Run("times out on a locked event", func(t *testing.T) {
		t.Parallel()
		db := pgtest.Database(t)
		dead := fixture.AddEvent(t, db, 1, fixture.IsDead)
		tx, err := db.Connect(t).Begin(t.Context())
		if err != nil {
			t.Fatal(err)
		}
		if _, err := tx.Exec(t.Context(), "SELECT FROM events.outbox WHERE id = $1 FOR UPDATE", dead); err != nil {
			t.Fatal(err)
		}
		_, err = actions.Retry(t.Context(), db.Pool, fixture.WholeEvents(dead), actions.Order{})
		if pg, ok := errors.AsType[*pgconn.PgError](err); !ok || pg.Code != errtext.LockNotAvailable {
			t.Errorf("%v, want lock_not_available", err)
		}
	})

	t.Run("reports a lost response to COMMIT", func(t *testing.T) {
		t.Parallel()
		db := pgtest.Database(t)
		dead := fixture.AddEvent(t, db, 1, fixture.IsDead)
		_, err := actions.Retry(t.Context(), db.ConnectUntilCommit(t), fixture.WholeEvents(dead), actions.Order{})
		if !errors.Is(err, transaction.ErrCommitUnknown) {
			t.Errorf("%v, want ErrCommitUnknown", err)
		}
		if got := fixture.EventStates(t, db)[dead]; got != states.Retrying {
			t.Errorf("the event's state is %s", got)
		}
		ctx, cancel := context.WithCancel(t.Context())
		_, err = actions.Discard(ctx, db.Pool, fixture.WholeEvents(fixture.AddEvent(t, db, 2, fixture.IsDead)), func(context.Context, pgx.Tx, []int64) error {
			cancel() // Cancel before the COMMIT.
			return nil
		}, actions.Order{})
		if !errors.Is(err, context.Canceled) || errors.Is(err, transaction.ErrCommitUnknown) {
			t.Errorf("%v, want only context.Canceled", err)
		}
		func() {
			defer func() { _ = recover() }()
			_, _ = actions.Discard(t.Context(), db.Pool, fixture.WholeEvents(fixture.AddEvent(t, db, 3, fixture.IsDead)), func(context.Context, pgx.Tx, []int64) error {
				panic("bug in the CopyFunc")
			}, actions.Order{})
			t.Error("no panic")
		}()
		if n := db.Pool.Stat().AcquiredConns(); n != 0 {
			t.Errorf("%d connections were not released", n)
		}
	})

	t.Run("skips events that became dead letters after Find", func(t *testing.T) {
		t.Parallel()
		db := pgtest.Database(t)
		younger := fixture.AddEvent(t, db, 1, fixture.IsPending)
		found := fixture.AddEvent(t, db, 2, fixture.IsDead)
		ids := fixture.FindParts(t, db.Pool, inspect.Filter{State: states.Dead})
		db.Exec(t, fmt.Sprintf("UPDATE events.outbox SET %s WHERE id = %d", fixture.IsDead, younger))
		if done, err := actions.Retry(t.Context(), db.Pool, ids, actions.Order{}); err != nil || done.Parts != 1 {
			t.Errorf("got %+v, error %v", done, err)
		}
		if got := fixture.EventStates(t, db); got[younger] != states.Dead || got[found] != states.Retrying {
			t.Errorf("%v", got)
		}
	})

	t.Run("rolls back with the caller's transaction", func(t *testing.T) {
		t.Parallel()
		db := pgtest.Database(t)
		dead := fixture.AddEvent(t, db, 1, fixture.IsDead)
		tx, err := db.Pool.Begin(t.Context())
		if err != nil {
			t.Fatal(err)
		}
		done, err := actions.Retry(t.Context(), tx, fixture.FindParts(t, tx, inspect.Filter{}), actions.Order{})
		if err != nil || done.Parts != 1 {
			t.Errorf("got %+v, error %v", done, err)
		}
		if err := tx.Rollback(t.Context()); err != nil {
			t.Fatal(err)
		}
		if got := fixture.EventStates(t, db)[dead]; got != states.Dead {
			t.Errorf("the event's state is %s", got)
		}
	})
}
