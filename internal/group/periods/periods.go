// Package periods records and finds the events that wait for another version of their subscriber.
//
// A group's workers skip the event types that only a standby subscribes to, and those that their
// version has dropped. A period records that stretch of time for one subscriber, so that a version
// with those types can deliver the skipped events when it takes over. db/schema/09_deploys.sql
// defines periods, and package roster decides about them.
package periods

import (
	"context"
	"fmt"
	"math"
	"slices"
	"time"

	"github.com/outbox/outbox/internal/pg/eventsdb"
)

// Period is a row of events.outbox_period, without the event ids that it covers.
type Period struct {
	Subscriber string
	Number     int32
	Since      time.Time
	Served     []string // the types whose events were delivered, or are queued for delivery
	Awaited    []string // the types that standbys subscribe to, or that were dropped
	FirstID    int64    // the lowest id that can belong to the period
	Dropped    []string // the awaited types that the subscriber has had
}

// Read returns a group's periods by subscriber name, oldest first.
func Read(ctx context.Context, q *eventsdb.Queries, group string) (map[string][]Period, error) {
	rows, err := q.PeriodsOfGroup(ctx, group)
	if err != nil {
		return nil, fmt.Errorf("read the subscriptions of standbys: %w", err)
	}
	bySubscriber := make(map[string][]Period)
	for _, row := range rows {
		period := Period{
			Subscriber: row.Subscriber,
			Number:     row.Number,
			Since:      row.Since.Time,
			Served:     row.Served,
			Awaited:    row.Awaited,
			FirstID:    row.FirstID,
			Dropped:    Omit(row.Awaited, Uncovered(row.Awaited, row.KnownTypes)),
		}
		bySubscriber[row.Subscriber] = append(bySubscriber[row.Subscriber], period)
	}
	return bySubscriber, nil
}

// Waiting returns the awaited types that are not served, so that their events were skipped.
func (p Period) Waiting() Set { return NewSet(p.Awaited, p.Served) }

// HasEventsFor reports whether the period can contain skipped events that match types.
func (p Period) HasEventsFor(types []string) bool {
	return !p.Waiting().Within(types...).IsEmpty()
}

// Begin writes a subscriber's next period. horizon is the id up to which no more events can be
// committed, and sequence is the qualified name of the ids' sequence.
func Begin(ctx context.Context, q *eventsdb.Queries, group string, p Period, horizon int64, sequence string) error {
	return q.BeginPeriod(ctx, eventsdb.BeginPeriodParams{
		Subscriber: p.Subscriber,
		GroupName:  group,
		Served:     p.Served,
		Awaited:    p.Awaited,
		FromID:     min(horizon, math.MaxInt64-1) + 1,
		Sequence:   sequence,
	})
}

// Save writes the types of one subscriber's periods, or deletes them if no type waits in any.
func Save(ctx context.Context, q *eventsdb.Queries, list []Period) error {
	if len(list) > 0 && !slices.ContainsFunc(list, func(p Period) bool { return !p.Waiting().IsEmpty() }) {
		return q.ForgetPeriods(ctx, list[0].Subscriber)
	}
	for _, p := range list {
		err := q.SetPeriodTypes(ctx, eventsdb.SetPeriodTypesParams{Subscriber: p.Subscriber, Number: p.Number, Served: p.Served, Awaited: p.Awaited})
		if err != nil {
			return err
		}
	}
	return nil
}

// MarkServed records that all events of the given types that have waited in one subscriber's
// periods are queued for it.
func MarkServed(ctx context.Context, q *eventsdb.Queries, list []Period, types []string) error {
	list = slices.Clone(list)
	for i := range list {
		list[i].Served = Union(list[i].Served, types)
		list[i].Awaited = list[i].Waiting().Include
	}
	return Save(ctx, q, list)
}

// Skipped reports whether the event with the given id was skipped in the period, and is waiting for
// another version.
func (p Period) Skipped(ctx context.Context, q *eventsdb.Queries, id int64) (bool, error) {
	search := Search{after: id - 1}
	ids, err := search.Next(ctx, q, p, p.Awaited, 1)
	return slices.Contains(ids, id), err
}

// Search scans the table for the skipped events of one period, in id order.
type Search struct {
	// CountOnly makes Next return no ids.
	CountOnly bool
	// Found counts the skipped events so far.
	Found int64

	after   int64
	Scanned int64 // the number of events read so far
	Done    bool  // true once the search has reached the end of the table
}

// NewSearch returns a search that begins at the period's first event.
func NewSearch() *Search { return &Search{after: math.MinInt64} }

// Next scans the next page of events, and returns the ids of the skipped ones that match types.
func (s *Search) Next(ctx context.Context, q *eventsdb.Queries, p Period, types []string, pageSize int64) ([]int64, error) {
	page, err := q.SkippedEvents(ctx, eventsdb.SkippedEventsParams{
		Subscriber: p.Subscriber,
		Number:     p.Number,
		CountOnly:  s.CountOnly,
		AfterID:    s.after,
		PageSize:   pageSize,
		Awaited:    Patterns(p.Awaited),
		Wanted:     Patterns(types),
		Served:     Patterns(p.Served),
	})
	if err != nil {
		return nil, fmt.Errorf("find the events that were skipped for %s: %w", p.Subscriber, err)
	}
	s.after = page.LastID
	s.Found += page.Events
	s.Scanned += page.Scanned
	s.Done = page.Scanned < pageSize
	return page.Ids, nil
}
