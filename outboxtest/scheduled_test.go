package outboxtest_test

import (
	"context"
	"slices"
	"strings"
	"testing"
	"time"

	"github.com/jackc/pgx/v5"

	"github.com/outbox/outbox"
	"github.com/outbox/outbox/outboxtest"
)

func TestAdvance(t *testing.T) {
	t.Parallel()
	db := outboxtest.New(t, nil)
	var got []string
	subscribe := func(w *outbox.Worker) {
		_ = placed.SubscribeTx(w, "plan", db, func(ctx context.Context, tx pgx.Tx, _ *outbox.Event, _ order) error {
			for by, in := range map[string]time.Duration{"mail": -time.Hour, "air": time.Hour, "road": 2 * time.Hour, "sea": 72 * time.Hour} {
				if err := outbox.Schedule(ctx, tx, by, time.Now().Add(in), shipped.Message(7, by)); err != nil {
					return err
				}
			}
			return nil
		})
		_ = shipped.Subscribe(w, "track", func(_ context.Context, _ *outbox.Event, by string) error { got = append(got, by); return nil })
	}
	publish(t, db, placed.Message(7, order{}))
	for _, want := range [][]string{{"mail"}, {"air", "road"}, {"sea"}} {
		got = nil
		outboxtest.Deliver(t, db, subscribe)
		if !slices.Equal(got, want) {
			t.Errorf("got %v, want %v", got, want)
		}
		outboxtest.Advance(t, db, 36*time.Hour)
		outboxtest.RequirePublished(t, db, shipped, 7, "air")
	}
}

func TestUnsubscribed(t *testing.T) {
	t.Parallel()
	for _, first := range []outboxtest.Group{"", "billing"} {
		db := outboxtest.New(t, nil)
		leaves := func(g outboxtest.Group, subscriber, eventType string, want ...string) {
			t.Helper()
			g.Deliver(t, db, func(w *outbox.Worker) {
				_ = w.Subscribe(eventType, subscriber, outbox.HandlerFunc(func(context.Context, *outbox.Event) error { return nil }))
			})
			failure := &failureRecorder{TB: t}
			outboxtest.RequireSubscribed(failure, db)
			got, _, _ := strings.Cut(strings.TrimPrefix(failure.text, "no subscriber for "), ":")
			if got != strings.Join(want, ", ") {
				t.Errorf("after %q of group %q: %q, want %v", subscriber, g, failure.text, want)
			}
		}
		publish(t, db, placed.Message(7, order{}), shipped.Message(7, "by sea"))
		if _, err := db.Exec(t.Context(), "SELECT events.schedule('', now() + '1 day', 'order', 7, 'Overdue')"); err != nil {
			t.Fatal(err)
		}
		leaves(first, "invoice", "OrderPlaced", "OrderShipped", "Overdue")
		leaves("mail", "notice", "OrderShipped", "Overdue")
		leaves("search", "index", "*")
		outboxtest.RequireSubscribed(t, db)
	}
}
