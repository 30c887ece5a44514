package outboxtest_test

import (
	"context"
	"fmt"
	"strings"
	"testing"

	"github.com/outbox/outbox"
	"github.com/outbox/outbox/outboxtest"
)

// failureRecorder keeps the text of a failure instead of ending the test.
type failureRecorder struct {
	testing.TB
	text string
}

func (r *failureRecorder) Fatalf(format string, args ...any) { r.text = fmt.Sprintf(format, args...) }

func TestSecondDeliver(t *testing.T) {
	t.Parallel()
	for name, c := range map[string]struct {
		first, second           outboxtest.Group
		subscriber, eventType   string
		options                 []outbox.SubscribeOption
		newEvent, fails, called bool
	}{
		"another subscriber":  {subscriber: "ledger", eventType: "OrderPlaced", fails: true},
		"a pattern":           {subscriber: "ledger", eventType: "Order*", fails: true},
		"after a named group": {first: "shop", subscriber: "ledger", eventType: "OrderPlaced", fails: true},
		"in one named group":  {first: "shop", second: "shop", subscriber: "ledger", eventType: "OrderPlaced", called: true},
		"with a new event":    {subscriber: "ledger", eventType: "OrderPlaced", newEvent: true, called: true},
		"the same subscriber": {subscriber: "mail", eventType: "Order*"},
		"another type":        {subscriber: "ledger", eventType: "OrderShipped"},
		"a rename":            {subscriber: "post", eventType: "OrderPlaced", options: []outbox.SubscribeOption{outbox.WithFormerName("mail")}},
	} {
		t.Run(name, func(t *testing.T) {
			t.Parallel()
			db := outboxtest.New(t, nil)
			publish(t, db, placed.Message(1, order{}))
			wantDelivered(t, db, c.first, "OrderPlaced", 1)
			if c.newEvent {
				publish(t, db, placed.Message(2, order{}))
			}
			called := false
			failure := &failureRecorder{TB: t}
			c.second.Deliver(failure, db, func(w *outbox.Worker) {
				accept := func(context.Context, *outbox.Event) error {
					called = true
					return nil
				}
				_ = w.Subscribe(c.eventType, c.subscriber, outbox.HandlerFunc(accept), c.options...)
			})
			if called != c.called {
				t.Errorf("called is %t", called)
			}
			if c.fails && !strings.Contains(failure.text, "ledger was never called with OrderPlaced") || !c.fails && failure.text != "" {
				t.Errorf("the failure is %q", failure.text)
			}
		})
	}
}
