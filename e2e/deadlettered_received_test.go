package e2e_test

import (
	"fmt"
	"testing"

	"github.com/outbox/outbox"
	"github.com/outbox/outbox/admin"
	"github.com/outbox/outbox/event"
	"github.com/outbox/outbox/internal/lab/testrig/expect"
	"github.com/outbox/outbox/internal/lab/testrig/pgtest"
	"github.com/outbox/outbox/internal/lab/testrig/tier"
	"github.com/outbox/outbox/internal/operate/actions"
	"github.com/outbox/outbox/internal/operate/inspect"
)

// asSink makes a handler count as a sink.
type asSink struct{ outbox.Handler }

func (asSink) Subscriber() string { return "sink" }

// startRelay starts a group whose only subscriber is a sink for all types.
func startRelay(t *testing.T, db *pgtest.DB) *running {
	t.Helper()
	_, handler := collect()
	return startWorker(t, outbox.Config{DatabaseURL: db.URL, Group: "relay"}, func(w *outbox.Worker) {
		_ = w.Subscribe(outbox.AnyType, "out", asSink{handler})
	})
}

// diesAtRelay stores a received event, and reports whether it becomes a dead letter of the relay.
func diesAtRelay(t *testing.T, db *pgtest.DB, eventType string) (dead bool) {
	t.Helper()
	var id int64
	err := db.Pool.QueryRow(t.Context(), `INSERT INTO events.outbox (aggregate_type, aggregate_id, event_type, payload)
		VALUES ('order', gen_random_uuid(), $1, '{"version": 1, "data": {}, "metadata": {"source": "/shop"}}')
		RETURNING id`, eventType).Scan(&id)
	if err != nil {
		t.Fatal(err)
	}
	awaitRows(t, db.Pool, fmt.Sprintf("events.outbox_bit('relay/out', %d)", id), 1, "true")
	err = db.Pool.QueryRow(t.Context(), `SELECT EXISTS (SELECT FROM events.outbox_failures
		WHERE dead AND id = $1 AND subscriber = 'relay/out')`, id).Scan(&dead)
	if err != nil {
		t.Fatal(err)
	}
	return dead
}

// A received event that a relay skips is a dead letter only if no other group takes care of it.
func TestReceivedEventThatAnotherGroupHandles(t *testing.T) {
	tier.In(t, tier.Slow, tier.Race, tier.Pooler)
	t.Parallel()
	accepts := []outbox.SubscribeOption{outbox.WithReceived(true)}
	declines := []outbox.SubscribeOption{outbox.WithReceived(false)}
	for name, c := range map[string]struct {
		group, types string
		sink         bool
		options      []outbox.SubscribeOption
		set          string // changes the other group's row in events.outbox_subscriber
		handled      string // the type that is no dead letter, if any
	}{
		"a handler for all types":         {types: "*", handled: "OrderPaid"},
		"a handler in the unnamed group":  {group: unnamed, types: "*", handled: "OrderPaid"},
		"a handler with two stars":        {types: "**", handled: "OrderPaid"},
		"a handler that declines all":     {types: "*", options: declines},
		"a handler that declines by name": {types: "OrderPaid", options: declines, handled: "OrderPaid"},
		"a handler for other types":       {types: "out*"},
		"a handler for refused messages":  {types: event.RefusedType, handled: event.RefusedType},
		"a sink that accepts all":         {types: "*", sink: true, options: accepts, handled: "OrderPaid"},
		"a sink for a pattern":            {types: "Order*", sink: true, handled: "OrderPaid"},
		"a sink for the type":             {types: "OrderPaid", sink: true, handled: "OrderPaid"},
		"a second relay":                  {types: "*", sink: true},
		"a second relay with two stars":   {types: "**", sink: true},
		"an older worker for all types":   {types: "*", set: "received = NULL"},
		"an older worker for a pattern":   {types: "Order*", set: "received = NULL", handled: "OrderPaid"},
		"an older worker dropped a type":  {types: "*", set: `received = '{"*": true, "Sent": true}'`},
		"an older worker added a type":    {types: "*", set: "types = '{*,Sent}'"},
		"a missing subscriber":            {types: "*", set: "missing_since = now()", handled: "OrderPaid"},
	} {
		t.Run(name, func(t *testing.T) {
			t.Parallel()
			db := pgtest.Database(t)
			_, handler := collect()
			if c.sink {
				handler = asSink{handler}
			}
			other := startWorker(t, outbox.Config{DatabaseURL: db.URL, Group: c.group}, func(w *outbox.Worker) {
				_ = w.Subscribe(c.types, "in", handler, c.options...)
			})
			if c.set != "" {
				_ = other.stop() // The cleanup reports the error.
				db.Exec(t, "UPDATE events.outbox_subscriber SET "+c.set)
			}
			startRelay(t, db)
			for _, eventType := range []string{"OrderPaid", event.RefusedType} {
				dead := diesAtRelay(t, db, eventType)
				if dead == (eventType == c.handled) {
					t.Errorf("%s is a dead letter: got %t, want %t", eventType, dead, !dead)
				}
			}
		})
	}

	t.Run("a group that starts after the relay", func(t *testing.T) {
		t.Parallel()
		db := pgtest.Database(t)
		startRelay(t, db)
		dead := diesAtRelay(t, db, "OrderPaid")
		if !dead {
			t.Error("got no dead letter, want one while the relay is the only group")
		}
		_, handler := collect()
		startWorker(t, outbox.Config{DatabaseURL: db.URL}, func(w *outbox.Worker) { _ = w.Subscribe("*", "in", handler) })
		pgtest.Eventually(t, func() error {
			dead := diesAtRelay(t, db, "OrderPaid")
			if dead {
				return fmt.Errorf("got a dead letter, want the relay to notice the group %s", defaultGroup)
			}
			return nil
		})
	})
}

// These are the steps of docs/inbox.md for a subscriber that was added after the event had died.
func TestReplayOfAnUnhandledReceivedEvent(t *testing.T) {
	t.Parallel()
	for _, types := range []string{"*", "Order*", "OrderPaid"} {
		t.Run(types, func(t *testing.T) {
			t.Parallel()
			db := pgtest.Database(t)
			relay := startRelay(t, db)
			diesAtRelay(t, db, "OrderPaid")
			awaitFailures(t, db, 1, "dead AND last_error LIKE '%nobody handles%replay the event to them, and then discard%'")
			eventually(t, db.Pool, 1, "published_at IS NULL AND retry_count >= 10 AND next_retry_at = 'infinity'")
			expect.NoError(t, relay.stop()) // A running relay caches the other groups' types.

			events, handler := collect()
			startWorker(t, outbox.Config{DatabaseURL: db.URL}, func(w *outbox.Worker) { _ = w.Subscribe(types, "in", handler) })
			_, err := actions.Replay(t.Context(), db.Pool, defaultGroup+"/in", actions.ReplayOptions{})
			expect.NoError(t, err)
			_, err = actions.Retry(t.Context(), db.Pool, []admin.Part{{Event: 1, Subscriber: "relay/out"}}, actions.Order{})
			expect.NoError(t, err)
			startRelay(t, db)
			expect.Equal(t, "the replayed event", receive(t, events).ID, 1)
			awaitFailures(t, db, 1, "dead AND last_error LIKE '%this subscriber skips OrderPaid%'")

			parts, err := inspect.Find(t.Context(), db.Pool, inspect.Filter{State: admin.Dead, ErrorContains: "a retry does not reach"})
			expect.NoError(t, err)
			_, err = actions.Discard(t.Context(), db.Pool, parts, admin.CopyTable(admin.Discarded), actions.Order{})
			expect.NoError(t, err)
			awaitFailures(t, db, 0, "true")
			eventually(t, db.Pool, 0, "published_at IS NULL")
		})
	}
}
