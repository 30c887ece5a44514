package change

import (
	"testing"

	"github.com/outbox/outbox/internal/operate/inspect"
	"github.com/outbox/outbox/internal/operate/states"
)

func TestEachRepeatedFailureHasALine(t *testing.T) {
	t.Parallel()
	got := failureLines(inspect.Progress{FailedEvents: []states.Event{
		{ID: 1, EventType: "Placed", LastError: "timeout"},
		{ID: 2, EventType: "Paid", LastError: "bounced", LackedBy: []states.Delivery{
			{Subscriber: "mail", LastError: "bounced"},
			{Subscriber: "pending"},
			{Subscriber: "search", LastError: "closed"},
		}},
	}})
	const want = "  1 Placed: timeout\n  2 Paid: mail: bounced\n  2 Paid: search: closed\n"
	if got != want {
		t.Errorf("got %q, want %q, so that no subscriber's error hides another's", got, want)
	}
}
