package outboxtest_test

import (
	"context"
	"errors"
	"slices"
	"testing"

	"github.com/jackc/pgx/v5"

	"github.com/outbox/outbox"
	"github.com/outbox/outbox/outboxtest"
)

// wantDelivered runs a group with one subscriber of eventType, and checks the ids that it receives.
func wantDelivered(t *testing.T, db *outboxtest.DB, group outboxtest.Group, eventType string, want ...int64) {
	t.Helper()
	var got []int64
	group.Deliver(t, db, func(w *outbox.Worker) {
		_ = w.Subscribe(eventType, "mail", outbox.HandlerFunc(func(_ context.Context, e *outbox.Event) error {
			got = append(got, e.ID)
			return nil
		}))
	})
	if !slices.Equal(got, want) {
		t.Errorf("group %q got %v, want %v", group, got, want)
	}
}

func TestGroupsInTurn(t *testing.T) {
	t.Parallel()
	for _, first := range []outboxtest.Group{"billing", ""} {
		t.Run(string(first), func(t *testing.T) {
			t.Parallel()
			db := outboxtest.New(t, nil)
			publish(t, db, placed.Message(1, order{}), shipped.Message(1, "by sea"))
			wantDelivered(t, db, first, "OrderPlaced", 1)
			wantDelivered(t, db, "search", "Order*", 1, 2)
			outboxtest.Group("shipping").Deliver(t, db, func(w *outbox.Worker) {
				_ = placed.SubscribeTx(w, "mail", db, func(ctx context.Context, tx pgx.Tx, _ *outbox.Event, _ order) error {
					_, err := outbox.Publish(ctx, tx, shipped.Message(1, "by air"))
					return err
				})
			})
			publish(t, db, placed.Message(1, order{}))
			wantDelivered(t, db, "search", "Order*", 3, 4)
			wantDelivered(t, db, first, "OrderPlaced", 4)
		})
	}
}

func TestDeadLettersOfAGroup(t *testing.T) {
	t.Parallel()
	db := outboxtest.New(t, nil)
	publish(t, db, placed.Message(1, order{}), placed.Message(1, order{}))
	dead := outboxtest.Group("billing").DeadLetters(t, db, func(w *outbox.Worker) {
		_ = placed.Subscribe(w, "invoices", func(context.Context, *outbox.Event, order) error { return errors.New("no") })
	})
	if len(dead) != 2 || dead[1].Subscriber != "invoices" || dead[1].Attempt != 10 {
		t.Errorf("dead letters: %+v", dead)
	}
	var attempts int
	err := db.QueryRow(t.Context(), "SELECT count(*) FROM events.outbox_attempt WHERE subscriber = 'billing/invoices'").Scan(&attempts)
	if err != nil || attempts != 20 {
		t.Errorf("%d attempts have the stored name: %v", attempts, err)
	}

	// Deliver does not wait for the retries of a subscriber that is not running.
	if _, err := db.Exec(t.Context(), "UPDATE events.outbox_owed SET next_retry_at = now()"); err != nil {
		t.Fatal(err)
	}
	wantDelivered(t, db, "search", "OrderPlaced", 1, 2)
	wantDelivered(t, db, "billing", "OrderPlaced", 1, 2)
}
