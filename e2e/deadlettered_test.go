package e2e_test

import (
	"context"
	"errors"
	"fmt"
	"slices"
	"testing"
	"time"

	"github.com/outbox/outbox"
	"github.com/outbox/outbox/internal/lab/testrig/pgtest"
	"github.com/outbox/outbox/internal/lib/groups"
)

// The callback gets each dead letter of events.outbox_failures once, when the view already has it.
func TestObserverLearnsOfDeadLetters(t *testing.T) {
	t.Parallel()
	db := pgtest.Database(t)
	var got []string
	record := func(d outbox.DeadLetter) {
		var recorded bool
		err := db.Pool.QueryRow(context.Background(), `SELECT EXISTS (SELECT FROM events.outbox_failures
			WHERE dead AND id = $1 AND last_error = $2 AND ($3 = '' OR subscriber = $4))`,
			d.Event.ID, d.Error, d.Subscriber, groups.Stored(defaultGroup, d.Subscriber)).Scan(&recorded)
		if err != nil || !recorded {
			t.Errorf("got the callback for %s with %q, but the view does not have that dead letter (%v)", d.Event.Type, d.Error, err)
		}
		if d.Subscriber == "" {
			got = append(got, d.Event.Type)
			return
		}
		got = append(got, fmt.Sprintf("%s %s %d %s", d.Event.Type, d.Subscriber, d.Event.Attempt, string(d.Event.Data)))
	}

	handle := func(ctx context.Context, e *outbox.Event) error {
		switch {
		case e.Type == "OrderInvalid":
			return outbox.Undeliverable(errors.New("no account"))
		case e.Type == "OrderDeleted":
			// A trigger would keep the event.
			_, err := db.Pool.Exec(ctx, `SELECT set_config('session_replication_role', 'replica', true);
				DELETE FROM events.outbox WHERE event_type = 'OrderDeleted'`)
			return outbox.Undeliverable(errors.Join(errors.New("too late"), err))
		case e.Type == "OrderPanics":
			panic("nil map")
		case e.Type == "OrderRecovers" && e.Attempt == 1:
			return errors.New("not yet")
		}
		return nil
	}
	w := startWorker(t, outbox.Config{
		DatabaseURL: db.URL,
		Retry:       outbox.Ladder(time.Millisecond),
		MaxAttempts: 2,
		Observer:    outbox.Observer{DeadLettered: record},
	}, func(w *outbox.Worker) {
		_, succeed := collect()
		_ = w.Subscribe("OrderInvalid", "other", succeed)
		_ = w.Subscribe("Order*", "ledger", outbox.HandlerFunc(handle))
	})

	for _, eventType := range []string{"OrderPaid", "OrderInvalid", "OrderDeleted", "OrderPanics", "OrderRecovers", "Unwanted"} {
		publish1(t, db.Pool, newMessage(eventType))
	}
	_, err := db.Pool.Exec(t.Context(), `INSERT INTO events.outbox (aggregate_type, aggregate_id, event_type, payload, occurred_at)
		VALUES ('order', gen_random_uuid(), 'OrderUnreadable', '{}', '12000-01-01')`)
	if err != nil {
		t.Fatal(err)
	}
	awaitFailures(t, db, 4, "dead")
	eventually(t, db.Pool, 2, "event_type IN ('OrderPaid', 'OrderRecovers') AND "+isDelivered)
	eventually(t, db.Pool, 0, "event_type = 'OrderDeleted'")
	_ = w.stop() // The cleanup reports the error.

	slices.Sort(got)
	want := []string{`OrderInvalid ledger 1 {"n": 1}`, `OrderPanics ledger 2 {"n": 1}`, "OrderUnreadable ledger 1 ", "Unwanted"}
	if !slices.Equal(got, want) {
		t.Errorf("got the callbacks %q, want %q", got, want)
	}
}
