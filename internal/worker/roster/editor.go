package roster

import (
	"context"
	"math"

	"github.com/outbox/outbox/db/eventsdb"
	"github.com/outbox/outbox/internal/worker/periods"
)

// Editor changes the stored progress of subscribers, for a worker or for an operator.
type Editor struct {
	// Queries must run in a transaction that holds the roster lock.
	Queries  *eventsdb.Queries
	PageSize int64 // how many rows one statement scans
}

// queueWaiting queues the next page of a period's waiting events for delivery, as rows of
// events.outbox_owed, and returns their number. Those rows also block the later events of their
// aggregates.
func (e Editor) queueWaiting(ctx context.Context, search *periods.Search, period periods.Period, types []string) (int64, error) {
	ids, err := search.Next(ctx, e.Queries, period, types, e.PageSize)
	if err != nil {
		return 0, err
	}
	return e.Queries.OweSkipped(ctx, eventsdb.OweSkippedParams{Subscriber: period.Subscriber, Ids: ids})
}

// markPeriodsServed records that all waiting events of the given types have been queued for a
// subscriber. It deletes the subscriber's periods, unless events of other types wait in them.
func (e Editor) markPeriodsServed(ctx context.Context, r record, types []string) error {
	needed := false
	for _, period := range r.periods {
		period.Served = periods.Union(period.Served, types)
		period.Awaited = period.Waiting().Include
		needed = needed || len(period.Awaited) > 0
		if err := period.Save(ctx, e.Queries); err != nil {
			return err
		}
	}
	if needed {
		return nil
	}
	return e.Queries.ForgetPeriods(ctx, r.name)
}

// assignFailures turns the next page of row failures into owed rows of the given subscribers.
func (e Editor) assignFailures(ctx context.Context, recipients []Subscriber, position *pageCursor) error {
	ids, err := position.nextRows(ctx, e.Queries, e.PageSize)
	if err != nil || len(ids) == 0 {
		return err
	}
	names, patterns := flattenPatterns(recipients)
	return e.Queries.AssignFailures(ctx, eventsdb.AssignFailuresParams{Ids: ids, Wanting: names, WantedTypes: patterns})
}

// applyNewTypes adapts the next page of a subscriber's owed rows to its new types.
func (e Editor) applyNewTypes(ctx context.Context, r record, position *pageCursor) error {
	ids, err := position.nextOwed(ctx, e.Queries, r.name, e.PageSize)
	if err != nil || len(ids) == 0 {
		return err
	}
	return e.Queries.FollowTypes(ctx, eventsdb.FollowTypesParams{Subscriber: r.name, Ids: ids, Patterns: periods.Patterns(r.types), Reason: Unwanted})
}

// settleReceipts records the successes that a killed or fenced worker has left unwritten, except
// for the given types.
func (e Editor) settleReceipts(ctx context.Context, name string, except []string) error {
	ids, err := e.Queries.UnsettledReceipts(ctx, eventsdb.UnsettledReceiptsParams{Subscriber: name, Excluded: periods.Patterns(except)})
	if err != nil {
		return err
	}
	return e.Queries.MarkEvents(ctx, eventsdb.MarkEventsParams{Subscriber: name, Ids: ids, Finished: ids})
}

// expandReplays turns a subscriber's replay requests into one owed row per event. A request covers
// the subscriber's present types, so it must be expanded before one of them is dropped or moved.
func (e Editor) expandReplays(ctx context.Context, name string) error {
	for {
		heads, err := e.Queries.ExpandOnward(ctx, eventsdb.ExpandOnwardParams{Subscriber: name, Most: e.PageSize})
		if err != nil || len(heads) == 0 {
			return err
		}
	}
}

// unreadEvents returns the events of the given types that a subscriber has yet to read. more is
// true if the search has stopped after maxPages.
func (e Editor) unreadEvents(ctx context.Context, name string, types periods.Set, maxPages int) (ids []int64, more bool, err error) {
	p := eventsdb.UnreadEventsParams{
		Subscriber: name,
		AfterID:    math.MinInt64,
		Included:   periods.Patterns(types.Include),
		Excluded:   periods.Patterns(types.Exclude),
		PageSize:   e.PageSize,
	}
	for range maxPages {
		page, err := e.Queries.UnreadEvents(ctx, p)
		ids = append(ids, page.Ids...)
		if err != nil || page.Scanned < p.PageSize {
			return ids, false, err
		}
		p.AfterID = page.LastID
	}
	return ids, true, nil
}
