package sampler_test

import (
	"testing"
	"time"

	"github.com/outbox/outbox/admin"
	"github.com/outbox/outbox/internal/lab/testrig/fixture"
	"github.com/outbox/outbox/internal/lab/testrig/pgtest"
)

func TestCountBacklog(t *testing.T) {
	t.Parallel()
	db := pgtest.Database(t)
	empty, err := fixture.CountBacklog(t, db, "")
	if err != nil || empty.Pending+empty.Retrying+empty.Due+empty.Dead != 0 ||
		empty.OldestPending != 0 || !empty.PendingWhole {
		t.Errorf("got %+v, error %v", empty, err)
	}

	fixture.AddEvent(t, db, 1, fixture.IsPublished)
	fixture.AddEvent(t, db, 1, fixture.IsDead)
	fixture.AddEvent(t, db, 2, fixture.IsRetrying)
	fixture.AddEvent(t, db, 3, "retry_count = 1, next_retry_at = now() - interval '1 hour'")
	oldest := fixture.AddEvent(t, db, 4, "occurred_at = now() - interval '1 hour'")
	fixture.AddEvent(t, db, 5, fixture.IsPending)

	b, err := fixture.CountBacklog(t, db, "")
	if err != nil {
		t.Fatal(err)
	}
	if b.Pending != 2 || b.Retrying != 2 || b.Due != 1 || b.Dead != 1 || b.OldestPending != oldest ||
		b.OldestPendingAge < time.Hour || !b.PendingWhole {
		t.Errorf("unexpected backlog: %+v", b)
	}
	if b.NotifyQueue < 0 || b.NotifyQueue > 1 || b.At.IsZero() {
		t.Errorf("unexpected backlog: %+v", b)
	}
}

// Another group's backlog and dead letters keep events unpublished that this group has handled.
func TestCountBacklogLeavesOutOtherGroups(t *testing.T) {
	t.Parallel()
	db := fixture.DatabaseWithEvents(t, fixture.IsPending, fixture.IsPending, fixture.IsPending)
	fixture.RegisterSubscribers(t, db, "mail", "shop/mail", "search/index")
	fixture.EndRowReaders(t, db)
	fixture.AddOwedFailure(t, db, "search/index", 1, fixture.OwedDead)
	for group, subscriber := range map[string]string{"": "mail", "shop": "shop/mail"} {
		fixture.MarkHandled(t, db, subscriber, 1, 2)
		b, err := fixture.CountBacklog(t, db, group)
		if err != nil || b.Pending != 1 || b.OldestPending != 3 || b.Dead != 0 {
			t.Errorf("group %q: got %+v, error %v, want only event 3", group, b, err)
		}
	}
}

func TestCountBacklogOfSubscribers(t *testing.T) {
	t.Parallel()
	db := pgtest.Database(t)
	oldest := fixture.AddEvent(t, db, 1, "published_at = now(), occurred_at = now() - interval '1 hour'")
	fixture.AddOwedRow(t, db, oldest, "mail", fixture.OwedRetrying)
	// A second event in the same aggregate must not raise the number of aggregates.
	fixture.AddOwedRow(t, db, fixture.AddEvent(t, db, 1, fixture.IsPublished), "mail", fixture.OwedWaiting)
	fixture.AddOwedRow(t, db, fixture.AddEvent(t, db, 2, fixture.IsPublished), "mail", fixture.OwedWaiting)
	dead := fixture.AddEvent(t, db, 3, fixture.IsPublished)
	fixture.AddOwedRow(t, db, dead, "mail", fixture.OwedDead)
	fixture.AddOwedRow(t, db, dead, "crm", fixture.OwedDead)
	fixture.AddOwedRow(t, db, dead, "", fixture.OwedDead)

	b, err := fixture.CountBacklog(t, db, "")
	if err != nil || len(b.Subscribers) != 3 || b.Pending != 2 || b.Retrying != 1 || b.OldestPending != 0 || b.Dead != 3 {
		t.Fatalf("got %+v, error %v", b, err)
	}
	for i, want := range []admin.SubscriberBacklog{{Dead: 1}, {Subscriber: "crm", Dead: 1}} {
		if b.Subscribers[i] != want {
			t.Errorf("%+v, want %+v", b.Subscribers[i], want)
		}
	}
	if mail := b.Subscribers[2]; mail.Subscriber != "mail" || mail.Aggregates != 2 || mail.Dead != 1 ||
		mail.Oldest != oldest || mail.OldestAge < time.Hour {
		t.Errorf("%+v", mail)
	}
}
