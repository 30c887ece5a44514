package actions_test

import (
	"maps"
	"slices"
	"testing"

	"github.com/outbox/outbox/internal/lab/testrig/fixture"
	"github.com/outbox/outbox/internal/lab/testrig/pgtest"
	"github.com/outbox/outbox/internal/operate/actions"
	"github.com/outbox/outbox/internal/operate/inspect"
	"github.com/outbox/outbox/internal/operate/states"
	"github.com/outbox/outbox/internal/pg/pgnames"
)

func TestRedriveForASubscriber(t *testing.T) {
	t.Parallel()

	t.Run("makes only that subscriber's deliveries due, in id order", func(t *testing.T) {
		t.Parallel()
		db := pgtest.Database(t)
		var ids []int64
		for range 3 {
			id := fixture.AddEvent(t, db, 1, fixture.IsPublished)
			fixture.AddOwedRow(t, db, id, "mail", fixture.OwedDead)
			fixture.AddOwedRow(t, db, id, "crm", fixture.OwedDead)
			ids = append(ids, id)
		}
		failedForAll := fixture.AddEvent(t, db, 2, fixture.IsDead)
		listening := db.Connect(t)
		if _, err := listening.Exec(t.Context(), "LISTEN "+pgnames.RetryChannel); err != nil {
			t.Fatal(err)
		}

		done, err := actions.Retry(t.Context(), db.Pool, fixture.FindParts(t, db.Pool, inspect.Filter{State: states.Dead, Subscriber: "mail"}), actions.Order{})
		if err != nil || done.Parts != 3 || len(done.Overtaken) != 0 || len(done.Waiting) != 0 {
			t.Errorf("got %+v, error %v", done, err)
		}
		if _, err := listening.WaitForNotification(t.Context()); err != nil {
			t.Errorf("workers were not notified: %v", err)
		}
		due := fixture.QueryValue[[]int64](t, db, "SELECT array_agg(outbox_id ORDER BY next_retry_at, outbox_id DESC) FROM events.outbox_owed WHERE next_retry_at <= now() AND subscriber = 'mail' AND retry_count = 10")
		if !slices.Equal(due, ids) {
			t.Errorf("due events are %v, want %v", due, ids)
		}
		if n := fixture.QueryValue[int](t, db, "SELECT count(*) FROM events.outbox_owed WHERE next_retry_at = 'infinity' AND subscriber = 'crm'"); n != 3 {
			t.Errorf("%d of crm are dead, want 3", n)
		}
		done, err = actions.Retry(t.Context(), db.Pool, fixture.FindParts(t, db.Pool, inspect.Filter{State: states.Dead}), actions.Order{})
		if err != nil || done.Parts != 4 {
			t.Errorf("all: %+v, %v", done, err)
		}
		if got := fixture.EventStates(t, db)[failedForAll]; got != states.Retrying {
			t.Errorf("the event that failed for all subscribers is %s", got)
		}
	})

	t.Run("makes retrying deliveries due and skips those that have not failed", func(t *testing.T) {
		t.Parallel()
		db := pgtest.Database(t)
		failedForAll := fixture.AddEvent(t, db, 1, fixture.IsRetrying)
		part := fixture.AddEvent(t, db, 2, fixture.IsPublished)
		waits := fixture.AddEvent(t, db, 3, fixture.IsPublished)
		fixture.AddOwedRow(t, db, part, "mail", fixture.OwedRetrying)
		fixture.AddOwedRow(t, db, waits, "mail", "0, NULL, now() + interval '1 hour'")
		parts := append(fixture.FindParts(t, db.Pool, inspect.Filter{State: states.Retrying}), states.Part{Event: waits, Subscriber: "mail"})
		done, err := actions.Retry(t.Context(), db.Pool, parts, actions.Order{})
		if err != nil || done.Parts != 2 || len(done.Overtaken) != 0 {
			t.Errorf("got %+v, error %v", done, err)
		}
		if !fixture.QueryValue[bool](t, db, "SELECT next_retry_at <= now() AND retry_count = 1 FROM events.outbox WHERE id = $1", failedForAll) {
			t.Error("the event that failed for all subscribers is not due")
		}
		want := map[states.Part]bool{{Event: part, Subscriber: "mail"}: true, {Event: waits, Subscriber: "mail"}: false}
		if got := owedRows(t, db); !maps.Equal(got, want) {
			t.Errorf("%v, want %v", got, want)
		}
	})

	t.Run("reports an earlier event that blocks the same subscriber", func(t *testing.T) {
		t.Parallel()
		db := pgtest.Database(t)
		earlier := fixture.AddEvent(t, db, 1, fixture.IsPublished)
		dead := fixture.AddEvent(t, db, 1, fixture.IsPublished)
		fixture.AddOwedRow(t, db, earlier, "mail", fixture.OwedRetrying)
		fixture.AddOwedRow(t, db, dead, "mail", fixture.OwedDead)
		fixture.AddOwedRow(t, db, dead, "crm", fixture.OwedDead)
		done, err := actions.Retry(t.Context(), db.Pool, []states.Part{{Event: dead, Subscriber: "crm"}}, actions.Order{})
		if err != nil || len(done.Waiting) != 0 {
			t.Errorf("crm: %+v, %v", done, err)
		}
		done, err = actions.Retry(t.Context(), db.Pool, []states.Part{{Event: dead, Subscriber: "mail"}}, actions.Order{})
		if err != nil || !maps.Equal(done.Waiting, map[int64]int64{dead: earlier}) {
			t.Errorf("mail: %+v, %v", done, err)
		}
	})

	t.Run("an event without a subscriber stays dead", func(t *testing.T) {
		t.Parallel()
		db := pgtest.Database(t)
		id := fixture.AddEvent(t, db, 1, fixture.IsPublished)
		fixture.AddOwedRow(t, db, id, "", fixture.OwedDead)
		done, err := actions.Retry(t.Context(), db.Pool, fixture.FindParts(t, db.Pool, inspect.Filter{State: states.Dead}), actions.Order{})
		if err != nil || done.Parts != 0 || done.Unclaimed != 1 {
			t.Errorf("got %+v, error %v", done, err)
		}
		if got := fixture.EventStates(t, db)[id]; got != states.Dead {
			t.Errorf("the event's state is %s", got)
		}
	})
}

// A receiver has asked for a delay, so retry_count is still 0. An operator must be able to end that
// wait with a retry.
func TestRedriveWhatWaitsForItsReceiver(t *testing.T) {
	t.Parallel()
	db := pgtest.Database(t)
	fixture.AddOwedRow(t, db, fixture.AddEvent(t, db, 1, fixture.IsPublished), "mail", "0, 'busy', now() + interval '1 day'")
	parts, err := inspect.Find(t.Context(), db.Pool, inspect.Filter{State: states.Retrying, Subscriber: "mail"})
	if err != nil || len(parts) != 1 {
		t.Fatalf("found %v, %v", parts, err)
	}
	if done, err := actions.Retry(t.Context(), db.Pool, parts, actions.Order{}); err != nil || done.Parts != 1 {
		t.Errorf("got %+v, error %v", done, err)
	}
}
