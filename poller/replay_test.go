package poller

import (
	"context"
	"fmt"
	"testing"

	"github.com/outbox/outbox/event"
	"github.com/outbox/outbox/internal/lab/testrig/pgtest"
)

// A published event is replayed to the only subscriber, while another session holds a row lock on a
// second event. New events must not wait for that lock, and the replayed event must arrive once.
func TestOnlySubscriberReadsOn(t *testing.T) {
	t.Parallel()
	db := pgtest.Database(t)
	old := insert(t, db.Pool, 1)
	if _, err := db.Pool.Exec(t.Context(), "UPDATE events.outbox SET published_at = now()"); err != nil {
		t.Fatal(err)
	}
	b := start(t, db, func(context.Context, *event.Event) error { return nil })
	lock := db.Connect(t)
	if _, err := lock.Exec(t.Context(), "BEGIN"); err != nil {
		t.Fatal(err)
	}
	lockedID := insert(t, db.Pool, 2)
	if _, err := lock.Exec(t.Context(), "SELECT FROM events.outbox WHERE id = $1 FOR UPDATE", lockedID); err != nil {
		t.Fatal(err)
	}
	b.Wake()
	b.exec("INSERT INTO events.outbox_owed (outbox_id, subscriber, aggregate_type, aggregate_id, onward) SELECT id, $1, aggregate_type, aggregate_id, true FROM events.outbox WHERE id = 1", b.subscriberName())
	b.Redriven()
	for range 3 {
		insert(t, db.Pool, 3)
		b.Wake()
	}
	b.waitRows(4, fmt.Sprintf("published_at IS NOT NULL AND id <> %d", lockedID))
	if _, err := lock.Exec(t.Context(), "ROLLBACK"); err != nil {
		t.Fatal(err)
	}
	b.waitRows(0, "EXISTS (SELECT FROM events.outbox_owed)")
	n := 0
	for _, id := range b.seen() {
		if id == old {
			n++
		}
	}
	if n != 1 {
		t.Errorf("the event came %d times", n)
	}
}
