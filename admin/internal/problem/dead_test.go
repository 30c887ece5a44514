package problem

import (
	"strings"
	"testing"

	"github.com/outbox/outbox/admin/internal/states"
	"github.com/outbox/outbox/db/eventsdb"
)

func TestDeadLettersAreCountedBySubscriberAndCause(t *testing.T) {
	t.Parallel()
	type dead = eventsdb.DeadEventsRow
	wrapped := strings.Repeat("handle event: ", 12)
	longName := strings.Repeat("warehouse-", 10)
	for name, c := range map[string]struct {
		a, b  dead
		lines int
	}{
		"two causes behind a long prefix": {dead{Error: wrapped + "no stock"}, dead{Error: wrapped + "no account"}, 2},
		"one cause behind a long prefix":  {dead{Error: wrapped + "no order 7"}, dead{Error: wrapped + "no order 1234"}, 1},
		"two causes behind a long name":   {dead{Subscriber: longName, Error: "no stock"}, dead{Subscriber: longName, Error: "no account"}, 2},
		"numbered subscribers":            {dead{Subscriber: "view-1", Error: "no stock"}, dead{Subscriber: "view-2", Error: "no stock"}, 2},
		"two types without a subscriber":  {dead{Error: `no subscriber for event type "Paid"`}, dead{Error: `no subscriber for event type "Sent"`}, 2},
		"two statuses":                    {dead{Subscriber: "hook", Error: "400 refused"}, dead{Subscriber: "hook", Error: "422 refused"}, 2},
		"responses that end differently":  {dead{Error: "400 " + wrapped + "req_x"}, dead{Error: "400 " + wrapped + "req_y"}, 1},
		"an id at the end":                {dead{Error: "no such order: 200"}, dead{Error: "no such order: 301"}, 1},
		"a colon in a quoted value":       {dead{Error: `bad subject "Re: tax"`}, dead{Error: `bad subject "Re: rent"`}, 1},
	} {
		f := Facts{Counter: &states.Counter{}, Dead: []dead{c.a, c.b}}
		f.Total.Dead = 2
		if got := f.deadLetterProblems()[0].Errors; len(got) != c.lines {
			t.Errorf("%s: got %d lines, want %d, one for each subscriber and cause: %v", name, len(got), c.lines, got)
		}
	}
}
