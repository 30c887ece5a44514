package settle

import (
	"context"
	"fmt"
	"slices"
	"time"

	"github.com/outbox/outbox/internal/lib/sanitise"
	"github.com/outbox/outbox/internal/pg/eventsdb"
	"github.com/outbox/outbox/poller/internal/queue"
)

// wantedElsewhere caches whether other services subscribe to the event types that this worker does
// not handle. If they do, the worker only marks such events as done. Otherwise the database checks
// each event, and makes it a dead letter if it has no subscriber at all.
type wantedElsewhere struct {
	wanted    map[string]bool
	expiresAt time.Time
}

const wantedElsewhereTTL = time.Second

// lookup returns a map from event type to whether another service subscribes to it. The map covers
// every type in batch that has no subscriber in this worker. subscribers holds the names of this
// worker's subscribers.
func (c *wantedElsewhere) lookup(ctx context.Context, q *eventsdb.Queries, subscribers []string, batch []queue.Outcome) (map[string]bool, error) {
	if now := time.Now(); now.After(c.expiresAt) {
		c.wanted = make(map[string]bool)
		c.expiresAt = now.Add(wantedElsewhereTTL)
	}

	var unknown []string
	for _, o := range batch {
		if !o.Row.Unclaimed {
			continue
		}
		if _, known := c.wanted[o.Row.EventType]; !known {
			c.wanted[o.Row.EventType] = false // so that the query lists each type only once
			unknown = append(unknown, o.Row.EventType)
		}
	}
	if len(unknown) == 0 {
		return c.wanted, nil
	}

	wanted, err := q.WantedElsewhere(ctx, eventsdb.WantedElsewhereParams{EventTypes: unknown, Own: subscribers})
	if err != nil {
		clear(c.wanted) // The repeated write would otherwise take the unknown types for unwanted.
		return nil, err
	}
	for _, name := range unknown {
		c.wanted[name] = slices.Contains(wanted, name)
	}
	return c.wanted, nil
}

// NoSubscriber returns the error text for a dead letter whose type has no subscriber.
func NoSubscriber(eventType string) string {
	return sanitise.Error(fmt.Sprintf("no subscriber for event type %.200q in any group", eventType))
}
