package admin

import (
	"context"
	"fmt"
	"slices"

	"github.com/outbox/outbox/db/eventsdb"
	"github.com/outbox/outbox/internal/pg/incident"
	"github.com/outbox/outbox/internal/worker/presence"
)

// findIncidents returns the conditions of the database that hinder the workers, such as locks,
// read-only defaults and exhausted connection limits.
func (o *Overview) findIncidents(ctx context.Context, q *eventsdb.Queries, f *statusFacts) ([]*incident.Incident, error) {
	if o.Standby {
		// Incidents must be diagnosed and fixed on the primary.
		return nil, nil
	}

	// A worker with several subscribers skips a locked event without reporting an error, and sets
	// its published_at later. So a delayed published_at also suggests a row lock.
	workers := incident.Workers{LockedEvent: f.unstamped.longestDue.age(o.At) > noticeableDelay}
	for _, w := range o.Workers.Owners {
		if !slices.Contains(workers.Roles, w.User) {
			workers.Roles = append(workers.Roles, w.User)
		}
		workers.Audit = workers.Audit || w.report.Audit
		workers.LockedEvent = workers.LockedEvent || w.report.Fault.Kind == presence.LockedEvent
	}
	return incident.Find(ctx, q, workers)
}

// read loads the facts that counting the backlog does not provide.
func (f *statusFacts) read(ctx context.Context, q *eventsdb.Queries) (err error) {
	f.dead, err = q.DeadEvents(ctx, ProblemsAtMost+1)
	if err != nil {
		return fmt.Errorf("read the dead letters: %w", err)
	}
	f.ids, err = q.EventIDRange(ctx)
	if err != nil {
		return fmt.Errorf("read the range of event ids: %w", err)
	}
	f.rowSecurity, err = q.RowSecurity(ctx, eventsdb.RowSecurityParams{Commands: []string{"r"}, Workers: true})
	if err != nil {
		return fmt.Errorf("check row-level security: %w", err)
	}
	f.types, err = q.EventTypes(ctx)
	if err != nil {
		return fmt.Errorf("read the event types: %w", err)
	}
	return nil
}

// readSuccessors returns the pairs of subscribers that look like a rename that nobody has declared.
func readSuccessors(ctx context.Context, q *eventsdb.Queries) ([]eventsdb.SuccessorsRow, error) {
	access, err := q.SubscriptionsAccess(ctx)
	if err != nil || !access.Readable {
		return nil, err
	}
	return q.Successors(ctx)
}
