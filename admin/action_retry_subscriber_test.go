package admin_test

import (
	"maps"
	"slices"
	"testing"

	"github.com/outbox/outbox/admin"
	"github.com/outbox/outbox/internal/lab/testrig/pgtest"
	"github.com/outbox/outbox/internal/pg/pgnames"
)

func TestRedriveForASubscriber(t *testing.T) {
	t.Parallel()

	t.Run("makes only that subscriber's deliveries due, in id order", func(t *testing.T) {
		t.Parallel()
		db := pgtest.Database(t)
		var ids []int64
		for range 3 {
			id := addEvent(t, db, 1, isPublished)
			addOwedRow(t, db, id, "mail", owedDead)
			addOwedRow(t, db, id, "crm", owedDead)
			ids = append(ids, id)
		}
		failedForAll := addEvent(t, db, 2, isDead)
		listening := db.Connect(t)
		if _, err := listening.Exec(t.Context(), "LISTEN "+pgnames.RetryChannel); err != nil {
			t.Fatal(err)
		}

		done, err := admin.Retry(t.Context(), db.Pool, findParts(t, db.Pool, admin.Filter{State: admin.Dead, Subscriber: "mail"}), admin.Order{})
		if err != nil || done.Parts != 3 || len(done.Overtaken) != 0 || len(done.Waiting) != 0 {
			t.Errorf("got %+v, error %v", done, err)
		}
		if _, err := listening.WaitForNotification(t.Context()); err != nil {
			t.Errorf("workers were not notified: %v", err)
		}
		due := queryValue[[]int64](t, db, "SELECT array_agg(outbox_id ORDER BY next_retry_at, outbox_id DESC) FROM events.outbox_owed WHERE next_retry_at <= now() AND subscriber = 'mail' AND retry_count = 10")
		if !slices.Equal(due, ids) {
			t.Errorf("due events are %v, want %v", due, ids)
		}
		if n := queryValue[int](t, db, "SELECT count(*) FROM events.outbox_owed WHERE next_retry_at = 'infinity' AND subscriber = 'crm'"); n != 3 {
			t.Errorf("%d of crm are dead, want 3", n)
		}
		done, err = admin.Retry(t.Context(), db.Pool, findParts(t, db.Pool, admin.Filter{State: admin.Dead}), admin.Order{})
		if err != nil || done.Parts != 4 {
			t.Errorf("all: %+v, %v", done, err)
		}
		if got := eventStates(t, db)[failedForAll]; got != admin.Retrying {
			t.Errorf("the event that failed for all subscribers is %s", got)
		}
	})

	t.Run("makes retrying deliveries due and skips those that have not failed", func(t *testing.T) {
		t.Parallel()
		db := pgtest.Database(t)
		failedForAll := addEvent(t, db, 1, isRetrying)
		part := addEvent(t, db, 2, isPublished)
		waits := addEvent(t, db, 3, isPublished)
		addOwedRow(t, db, part, "mail", owedRetrying)
		addOwedRow(t, db, waits, "mail", "0, NULL, now() + interval '1 hour'")
		parts := append(findParts(t, db.Pool, admin.Filter{State: admin.Retrying}), admin.Part{Event: waits, Subscriber: "mail"})
		done, err := admin.Retry(t.Context(), db.Pool, parts, admin.Order{})
		if err != nil || done.Parts != 2 || len(done.Overtaken) != 0 {
			t.Errorf("got %+v, error %v", done, err)
		}
		if !queryValue[bool](t, db, "SELECT next_retry_at <= now() AND retry_count = 1 FROM events.outbox WHERE id = $1", failedForAll) {
			t.Error("the event that failed for all subscribers is not due")
		}
		want := map[admin.Part]bool{{Event: part, Subscriber: "mail"}: true, {Event: waits, Subscriber: "mail"}: false}
		if got := owedRows(t, db); !maps.Equal(got, want) {
			t.Errorf("%v, want %v", got, want)
		}
	})

	t.Run("reports an earlier event that blocks the same subscriber", func(t *testing.T) {
		t.Parallel()
		db := pgtest.Database(t)
		earlier := addEvent(t, db, 1, isPublished)
		dead := addEvent(t, db, 1, isPublished)
		addOwedRow(t, db, earlier, "mail", owedRetrying)
		addOwedRow(t, db, dead, "mail", owedDead)
		addOwedRow(t, db, dead, "crm", owedDead)
		done, err := admin.Retry(t.Context(), db.Pool, []admin.Part{{Event: dead, Subscriber: "crm"}}, admin.Order{})
		if err != nil || len(done.Waiting) != 0 {
			t.Errorf("crm: %+v, %v", done, err)
		}
		done, err = admin.Retry(t.Context(), db.Pool, []admin.Part{{Event: dead, Subscriber: "mail"}}, admin.Order{})
		if err != nil || !maps.Equal(done.Waiting, map[int64]int64{dead: earlier}) {
			t.Errorf("mail: %+v, %v", done, err)
		}
	})

	t.Run("an event without a subscriber stays dead", func(t *testing.T) {
		t.Parallel()
		db := pgtest.Database(t)
		id := addEvent(t, db, 1, isPublished)
		addOwedRow(t, db, id, "", owedDead)
		done, err := admin.Retry(t.Context(), db.Pool, findParts(t, db.Pool, admin.Filter{State: admin.Dead}), admin.Order{})
		if err != nil || done.Parts != 0 || done.Unclaimed != 1 {
			t.Errorf("got %+v, error %v", done, err)
		}
		if got := eventStates(t, db)[id]; got != admin.Dead {
			t.Errorf("the event's state is %s", got)
		}
	})
}

// A receiver has asked for a delay, so retry_count is still 0. An operator must be able to end that
// wait with a retry.
func TestRedriveWhatWaitsForItsReceiver(t *testing.T) {
	t.Parallel()
	db := pgtest.Database(t)
	addOwedRow(t, db, addEvent(t, db, 1, isPublished), "mail", "0, 'busy', now() + interval '1 day'")
	parts, err := admin.Find(t.Context(), db.Pool, admin.Filter{State: admin.Retrying, Subscriber: "mail"})
	if err != nil || len(parts) != 1 {
		t.Fatalf("found %v, %v", parts, err)
	}
	if done, err := admin.Retry(t.Context(), db.Pool, parts, admin.Order{}); err != nil || done.Parts != 1 {
		t.Errorf("got %+v, error %v", done, err)
	}
}
