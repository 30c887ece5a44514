package admin_test

import (
	"testing"
	"time"

	"github.com/jackc/pgx/v5"

	"github.com/outbox/outbox/admin"
	"github.com/outbox/outbox/internal/testrig/pgtest"
)

func countBacklog(t *testing.T, db *pgtest.DB) (b admin.Backlog, err error) {
	t.Helper()
	err = pgx.BeginFunc(t.Context(), db.Pool, func(tx pgx.Tx) error {
		b, err = admin.CountBacklog(t.Context(), tx)
		return err
	})
	return b, err
}

func TestCountBacklog(t *testing.T) {
	t.Parallel()
	db := pgtest.Database(t)
	empty, err := countBacklog(t, db)
	if err != nil || empty.Pending+empty.Retrying+empty.Due+empty.Dead != 0 || empty.OldestPending != 0 || !empty.PendingWhole {
		t.Errorf("%+v, %v", empty, err)
	}
	add(t, db, 1, isPublished)
	add(t, db, 1, isDead)
	add(t, db, 2, isRetrying)
	add(t, db, 3, "retry_count = 1, next_retry_at = now() - interval '1 hour'")
	oldest := add(t, db, 4, "occurred_at = now() - interval '1 hour'")
	add(t, db, 5, isPending)
	b, err := countBacklog(t, db)
	if err != nil {
		t.Fatal(err)
	}
	if b.Pending != 2 || b.Retrying != 2 || b.Due != 1 || b.Dead != 1 || b.OldestPending != oldest || b.OldestPendingAge < time.Hour || !b.PendingWhole {
		t.Errorf("%+v", b)
	}
	if b.NotifyQueue < 0 || b.NotifyQueue > 1 || b.At.IsZero() {
		t.Errorf("%+v", b)
	}
}

func TestCountBacklogOfSubscribers(t *testing.T) {
	t.Parallel()
	db := pgtest.Database(t)
	oldest := add(t, db, 1, "published_at = now(), occurred_at = now() - interval '1 hour'")
	owe(t, db, oldest, "mail", andRetries)
	owe(t, db, add(t, db, 1, isPublished), "mail", andWaits) // in the same aggregate
	owe(t, db, add(t, db, 2, isPublished), "mail", andWaits)
	dead := add(t, db, 3, isPublished)
	owe(t, db, dead, "mail", andIsDead)
	owe(t, db, dead, "crm", andIsDead)
	owe(t, db, dead, "", andIsDead)
	b, err := countBacklog(t, db)
	if err != nil || len(b.Subscribers) != 3 || b.Pending != 2 || b.Retrying != 1 || b.OldestPending != 0 || b.Dead != 3 {
		t.Fatalf("%+v, %v", b, err)
	}
	for i, want := range []admin.SubscriberBacklog{{Dead: 1}, {Subscriber: "crm", Dead: 1}} {
		if b.Subscribers[i] != want {
			t.Errorf("%+v, want %+v", b.Subscribers[i], want)
		}
	}
	if mail := b.Subscribers[2]; mail.Subscriber != "mail" || mail.Aggregates != 2 || mail.Dead != 1 || mail.Oldest != oldest || mail.OldestAge < time.Hour {
		t.Errorf("%+v", mail)
	}
}
