// Package scans goes through a subscriber's undelivered events one page at a time, so that no
// statement takes long. The caller decides whether the pages share a transaction.
package scans

import (
	"context"
	"math"

	"github.com/jackc/pgx/v5/pgtype"

	"github.com/outbox/outbox/internal/group/periods"
	"github.com/outbox/outbox/internal/lib/timeout"
	"github.com/outbox/outbox/internal/pg/eventsdb"
)

// Scan processes its next page, and reports whether more remain. It keeps its own position.
type Scan func(ctx context.Context, q *eventsdb.Queries, pageSize int64) (more bool, err error)

// Finish runs scans to their ends, one after another.
func Finish(ctx context.Context, q *eventsdb.Queries, pageSize int64, list ...Scan) error {
	for len(list) > 0 {
		more, err := list[0](ctx, q, pageSize)
		if err != nil {
			return err
		}
		if !more {
			list = list[1:]
		}
	}
	return nil
}

// Visit processes the event ids of one page. There is at least one.
type Visit func(ctx context.Context, q *eventsdb.Queries, ids []int64) error

// Collect appends the ids to list.
func Collect(list *[]int64) Visit {
	return func(_ context.Context, _ *eventsdb.Queries, ids []int64) error {
		*list = append(*list, ids...)
		return nil
	}
}

// unless calls visit, unless reading the page has failed or has found nothing.
func (visit Visit) unless(ctx context.Context, q *eventsdb.Queries, ids []int64, readErr error) error {
	if readErr != nil || len(ids) == 0 {
		return readErr
	}
	return visit(ctx, q, ids)
}

// Unread visits the events of the given types that a subscriber has yet to read.
func Unread(subscriber string, types periods.Set, visit Visit) Scan {
	p := eventsdb.UnreadEventsParams{
		Subscriber: subscriber,
		AfterID:    math.MinInt64,
		Included:   periods.Patterns(types.Include),
		Excluded:   periods.Patterns(types.Exclude),
	}
	return func(ctx context.Context, q *eventsdb.Queries, pageSize int64) (bool, error) {
		p.PageSize = pageSize
		page, err := q.UnreadEvents(ctx, p)
		p.AfterID = page.LastID
		return page.Scanned == pageSize, visit.unless(ctx, q, page.Ids, err)
	}
}

// Waiting visits the events of the given types that wait in a period.
func Waiting(period periods.Period, types []string, visit Visit) Scan {
	search := periods.NewSearch()
	return func(ctx context.Context, q *eventsdb.Queries, pageSize int64) (bool, error) {
		ids, err := search.Next(ctx, q, period, types, pageSize)
		return !search.Done, visit.unless(ctx, q, ids, err)
	}
}

// Owed visits a subscriber's owed rows. The empty name selects the events without a subscriber.
func Owed(subscriber string, visit Visit) Scan {
	p := eventsdb.NextOwedParams{Subscriber: subscriber, AfterTime: infinity(pgtype.NegativeInfinity), AfterID: math.MinInt64}
	return func(ctx context.Context, q *eventsdb.Queries, pageSize int64) (bool, error) {
		p.PageSize = pageSize
		page, err := q.NextOwed(ctx, p)
		if n := len(page.Ids); n > 0 {
			p.AfterTime = page.LastAt
			p.AfterID = page.Ids[n-1]
		}
		return int64(len(page.Ids)) == pageSize, visit.unless(ctx, q, page.Ids, err)
	}
}

// Stopped visits the events of the given types for which one of the subscribers has a stop.
func Stopped(subscribers, types []string, visit Visit) Scan {
	p := eventsdb.NextStoppedParams{Subscribers: subscribers, Patterns: periods.Patterns(types), AfterID: math.MinInt64}
	return func(ctx context.Context, q *eventsdb.Queries, pageSize int64) (bool, error) {
		p.PageSize = pageSize
		page, err := q.NextStopped(ctx, p)
		p.AfterID = page.LastID
		return page.Scanned == pageSize, visit.unless(ctx, q, page.Ids, err)
	}
}

// RowFailures visits the retries and dead letters in the columns of events.outbox.
func RowFailures(visit Visit) Scan { return rowFailuresFrom(pgtype.NegativeInfinity, visit) }

func rowFailuresFrom(nextRetryAt pgtype.InfinityModifier, visit Visit) Scan {
	p := eventsdb.NextFailedRowsParams{AfterTime: infinity(nextRetryAt), AfterID: math.MinInt64}
	return func(ctx context.Context, q *eventsdb.Queries, pageSize int64) (bool, error) {
		p.PageSize = pageSize
		page, err := q.NextFailedRows(ctx, p)
		if n := len(page.Ids); n > 0 {
			p.AfterTime = page.LastAt
			p.AfterID = page.Ids[n-1]
		}
		return int64(len(page.Ids)) == pageSize, visit.unless(ctx, q, page.Ids, err)
	}
}

func infinity(sign pgtype.InfinityModifier) pgtype.Timestamptz {
	return pgtype.Timestamptz{InfinityModifier: sign, Valid: true}
}

// PassDeadLetters makes a new subscriber skip the dead letters among the [RowFailures].
func PassDeadLetters(p eventsdb.PassDeadLettersParams) Scan {
	return rowFailuresFrom(pgtype.Infinity, func(ctx context.Context, q *eventsdb.Queries, ids []int64) error {
		timeout.Progress(ctx)
		p.Ids = ids
		return q.PassDeadLetters(ctx, p)
	})
}

// ExpandReplays turns a subscriber's replay requests into one owed row per event. A request covers
// the subscriber's present types, so it must be expanded before one of them is dropped or moved.
func ExpandReplays(subscriber string) Scan {
	return func(ctx context.Context, q *eventsdb.Queries, pageSize int64) (bool, error) {
		heads, err := q.ExpandOnward(ctx, eventsdb.ExpandOnwardParams{Subscriber: subscriber, Most: pageSize})
		return len(heads) > 0, err
	}
}

// EndPollersAttempts applies to a table that the service's own poller processed before Outbox
// adopted it. The events that this poller has given up on become dead letters.
func EndPollersAttempts() Scan {
	after := int64(math.MinInt64)
	return func(ctx context.Context, q *eventsdb.Queries, pageSize int64) (bool, error) {
		page, err := q.EndPollersAttempts(ctx, eventsdb.EndPollersAttemptsParams{AfterID: after, PageSize: pageSize})
		after = page.LastID
		return page.Scanned == pageSize, err
	}
}
