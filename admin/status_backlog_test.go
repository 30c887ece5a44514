package admin_test

import (
	"testing"
	"time"

	"github.com/jackc/pgx/v5"

	"github.com/outbox/outbox/admin"
	"github.com/outbox/outbox/internal/lab/testrig/pgtest"
)

// countBacklog counts a group's backlog in a new transaction.
func countBacklog(t *testing.T, db *pgtest.DB, group string) (b admin.Backlog, err error) {
	t.Helper()
	err = pgx.BeginFunc(t.Context(), db.Pool, func(tx pgx.Tx) error {
		b, err = admin.CountGroupBacklog(t.Context(), tx, group)
		return err
	})
	return b, err
}

func TestCountBacklog(t *testing.T) {
	t.Parallel()
	db := pgtest.Database(t)
	empty, err := countBacklog(t, db, "")
	if err != nil || empty.Pending+empty.Retrying+empty.Due+empty.Dead != 0 ||
		empty.OldestPending != 0 || !empty.PendingWhole {
		t.Errorf("got %+v, error %v", empty, err)
	}

	addEvent(t, db, 1, isPublished)
	addEvent(t, db, 1, isDead)
	addEvent(t, db, 2, isRetrying)
	addEvent(t, db, 3, "retry_count = 1, next_retry_at = now() - interval '1 hour'")
	oldest := addEvent(t, db, 4, "occurred_at = now() - interval '1 hour'")
	addEvent(t, db, 5, isPending)

	b, err := countBacklog(t, db, "")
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

func TestCountBacklogOfSubscribers(t *testing.T) {
	t.Parallel()
	db := pgtest.Database(t)
	oldest := addEvent(t, db, 1, "published_at = now(), occurred_at = now() - interval '1 hour'")
	addOwedRow(t, db, oldest, "mail", owedRetrying)
	// A second event in the same aggregate must not raise the number of aggregates.
	addOwedRow(t, db, addEvent(t, db, 1, isPublished), "mail", owedWaiting)
	addOwedRow(t, db, addEvent(t, db, 2, isPublished), "mail", owedWaiting)
	dead := addEvent(t, db, 3, isPublished)
	addOwedRow(t, db, dead, "mail", owedDead)
	addOwedRow(t, db, dead, "crm", owedDead)
	addOwedRow(t, db, dead, "", owedDead)

	b, err := countBacklog(t, db, "")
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
