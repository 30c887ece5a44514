// Package periods reads the periods in which a subscriber's workers skip events that a standby
// subscribes to. Migration 00020 defines them, and package roster writes them.
package periods

import (
	"context"
	"fmt"
	"math"
	"slices"
	"time"

	"github.com/outbox/outbox/db/eventsdb"
)

// Period is a row of events.outbox_period, without its ids.
type Period struct {
	Subscriber string
	Number     int32
	Since      time.Time
	Served     []string // the types whose events the subscriber got, or is owed
	Awaited    []string // the types that standbys asked for
}

// Read returns the periods of a group's subscribers by name, the oldest of each first.
func Read(ctx context.Context, q *eventsdb.Queries, group string) (map[string][]Period, error) {
	rows, err := q.PeriodsOfGroup(ctx, group)
	if err != nil {
		return nil, fmt.Errorf("read the subscriptions of standbys: %w", err)
	}
	bySubscriber := make(map[string][]Period)
	for _, row := range rows {
		period := Period{Subscriber: row.Subscriber, Number: row.Number, Since: row.Since.Time, Served: row.Served, Awaited: row.Awaited}
		bySubscriber[row.Subscriber] = append(bySubscriber[row.Subscriber], period)
	}
	return bySubscriber, nil
}

// Waiting returns the awaited types whose events the period's workers skipped.
func (p Period) Waiting() []string { return Uncovered(p.Awaited, p.Served) }

// HasEventsFor reports whether events of the period can wait for a subscriber with these types.
func (p Period) HasEventsFor(types []string) bool {
	return overlap(p.Waiting(), Uncovered(types, p.Served))
}

// Save writes the period's types.
func (p Period) Save(ctx context.Context, q *eventsdb.Queries) error {
	return q.SetPeriodTypes(ctx, eventsdb.SetPeriodTypesParams{Subscriber: p.Subscriber, Number: p.Number, Served: p.Served, Awaited: p.Awaited})
}

// Skipped reports whether an event waits for a standby of the period.
func (p Period) Skipped(ctx context.Context, q *eventsdb.Queries, id int64) (bool, error) {
	search := Search{after: id - 1}
	ids, err := search.Next(ctx, q, p, p.Waiting(), 1)
	return slices.Contains(ids, id), err
}

// Search goes through the table for the skipped events of one period, in id order.
type Search struct {
	after int64
	Done  bool // it has reached the end of the table
}

// NewSearch returns a search that begins at the period's first event.
func NewSearch() *Search { return &Search{after: math.MinInt64} }

// Next looks at the next page of events, and returns the skipped ones that have one of the types.
func (s *Search) Next(ctx context.Context, q *eventsdb.Queries, p Period, types []string, pageSize int64) ([]int64, error) {
	page, err := q.SkippedEvents(ctx, eventsdb.SkippedEventsParams{
		Subscriber: p.Subscriber,
		Number:     p.Number,
		AfterID:    s.after,
		PageSize:   pageSize,
		Awaited:    Patterns(p.Awaited),
		Wanted:     Patterns(types),
		Served:     Patterns(p.Served),
	})
	if err != nil {
		return nil, fmt.Errorf("look for the events that were skipped for %s: %w", p.Subscriber, err)
	}
	s.after = page.LastID
	s.Done = page.Scanned < pageSize
	return page.Ids, nil
}
