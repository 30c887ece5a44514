package settle

import (
	"context"
	"fmt"
	"slices"
	"time"

	"github.com/outbox/outbox/db/eventsdb"
	"github.com/outbox/outbox/dispatch"
	"github.com/outbox/outbox/poller/internal/queue"
)

// otherTypes remembers which event types other programs want. Their events then cost this program
// only a mark. For the rest, the database decides event by event whether nobody wants it.
type otherTypes struct {
	wanted map[string]bool
	until  time.Time
}

const otherTypesLife = time.Second

// of returns the answer for each type in a batch that none of the own subscribers wants.
func (t *otherTypes) of(ctx context.Context, q *eventsdb.Queries, own []string, batch []queue.Outcome) (map[string]bool, error) {
	if now := time.Now(); now.After(t.until) {
		*t = otherTypes{make(map[string]bool), now.Add(otherTypesLife)}
	}
	var unknown []string
	for _, o := range batch {
		if !o.Row.Unclaimed {
			continue
		}
		if _, known := t.wanted[o.Row.EventType]; !known {
			t.wanted[o.Row.EventType] = false
			unknown = append(unknown, o.Row.EventType)
		}
	}
	if len(unknown) == 0 {
		return t.wanted, nil
	}
	wanted, err := q.WantedElsewhere(ctx, eventsdb.WantedElsewhereParams{EventTypes: unknown, Own: own})
	for _, name := range unknown {
		t.wanted[name] = slices.Contains(wanted, name)
	}
	return t.wanted, err
}

// noSubscriber is the error of a dead letter that nobody wants.
func noSubscriber(eventType string) string {
	return dispatch.CleanError(fmt.Sprintf("no subscriber for event type %.200q in this worker", eventType))
}
