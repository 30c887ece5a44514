package outboxtest

import (
	"context"
	"errors"
	"fmt"
	"sync"

	"github.com/jackc/pgx/v5"

	"github.com/outbox/outbox"
	"github.com/outbox/outbox/internal/lib/groups"
)

// callCheck detects a new handler that [Deliver] never called, because the subscribers of an
// earlier Deliver had already handled all of its events. The test would pass without testing it.
type callCheck struct {
	group string

	// The subscribers and event types that have met, as parallel lists.
	mu          sync.Mutex
	subscribers []string
	eventTypes  []string
	earlier     int // the number of pairs that come from earlier Delivers
}

// subscribedSQL pairs the types of the existing events with the subscribers that want them.
const subscribedSQL = `
SELECT array_agg(s.name), array_agg(e.event_type)
FROM events.outbox_subscriber s
JOIN (SELECT DISTINCT event_type FROM events.outbox) e ON e.event_type LIKE ANY (s.patterns)`

// uncalledSQL finds a subscription of group $1 whose events have met only other subscribers.
const uncalledSQL = `
SELECT s.name, min(met.event_type)
FROM events.outbox_subscriber s, unnest(s.patterns) pattern, unnest($2::text[], $3::text[]) met (name, event_type)
WHERE s.group_name = $1 AND s.missing_since IS NULL AND s.former_names = '{}' AND met.event_type LIKE pattern
GROUP BY s.name, pattern
HAVING bool_and(met.name <> s.name)
ORDER BY 1, 2`

// begin records the subscriptions of earlier Delivers.
func (c *callCheck) begin(ctx context.Context, db *DB) error {
	err := db.QueryRow(ctx, subscribedSQL).Scan(&c.subscribers, &c.eventTypes)
	c.earlier = len(c.subscribers)
	return err
}

func (c *callCheck) record(call outbox.Call) {
	c.mu.Lock()
	defer c.mu.Unlock()
	c.subscribers = append(c.subscribers, groups.Stored(c.group, call.Subscriber))
	c.eventTypes = append(c.eventTypes, call.Event.Type)
}

// end returns an error for the first uncalled handler. The worker must have stopped.
func (c *callCheck) end(ctx context.Context, db *DB) error {
	if c.earlier == 0 {
		return nil
	}
	var subscriber, eventType string
	err := db.QueryRow(ctx, uncalledSQL, c.group, c.subscribers, c.eventTypes).Scan(&subscriber, &eventType)
	if errors.Is(err, pgx.ErrNoRows) {
		return nil
	}
	if err != nil {
		return fmt.Errorf("check that the handlers were called: %w", err)
	}
	return fmt.Errorf("%s was never called with %s, because an earlier Deliver has given those events to another subscriber; "+
		"subscribe both in one Deliver, or give each service its own outboxtest.Group", subscriber, eventType)
}
