package roster

import (
	"context"

	"github.com/outbox/outbox/internal/group/periods"
	"github.com/outbox/outbox/internal/group/scans"
	"github.com/outbox/outbox/internal/pg/eventsdb"
)

// Editor changes the stored progress of subscribers, for a worker or for an operator.
type Editor struct {
	// Queries must run in a transaction that holds the roster lock.
	Queries  *eventsdb.Queries
	PageSize int64 // how many rows one statement scans
}

func (e Editor) finish(ctx context.Context, list ...scans.Scan) error {
	return scans.Finish(ctx, e.Queries, e.PageSize, list...)
}

// queueWaiting returns the scans that turn the events of the given types that wait for r into owed
// rows, which block the later events of their aggregates. It counts them in queued, by subscriber.
func queueWaiting(r record, types []string, queued map[string]int64) (list []scans.Scan) {
	owe := func(ctx context.Context, q *eventsdb.Queries, ids []int64) error {
		n, err := q.OweSkipped(ctx, eventsdb.OweSkippedParams{Subscriber: r.name, Ids: ids})
		queued[r.name] += n
		return err
	}
	for _, period := range r.periods {
		if period.HasEventsFor(types) {
			list = append(list, scans.Waiting(period, types, owe))
		}
	}
	return list
}

// hasOwed reports whether a subscriber has any owed row.
func (e Editor) hasOwed(ctx context.Context, name string) (bool, error) {
	var ids []int64
	_, err := scans.Owed(name, scans.Collect(&ids))(ctx, e.Queries, 1)
	return len(ids) > 0, err
}

// mayNeedScans reports whether a change can affect any waiting event or owed row. It only reads,
// and no more than one page of each period.
func (e Editor) mayNeedScans(ctx context.Context, c change) (bool, error) {
	for _, period := range c.before.periods {
		if !period.HasEventsFor(c.after.types) {
			continue
		}
		search := periods.NewSearch()
		ids, err := search.Next(ctx, e.Queries, period, c.after.types, e.PageSize)
		if err != nil || len(ids) > 0 || !search.Done {
			return true, err
		}
	}
	return e.hasOwed(ctx, c.after.name)
}

// followTypes revives the dead letters of r whose type has returned, and makes the retries of its
// dropped types due, so that they become dead letters and stop blocking their aggregates.
func (r record) followTypes(ctx context.Context, q *eventsdb.Queries, ids []int64) error {
	if err := q.LockEvents(ctx, ids); err != nil {
		return err
	}
	return q.FollowTypes(ctx, eventsdb.FollowTypesParams{Subscriber: r.name, Ids: ids, Patterns: periods.Patterns(r.types), Reason: Unwanted})
}

// SettleReceipts records the successes that a killed or fenced worker has left unwritten, except
// for the given types.
func (e Editor) SettleReceipts(ctx context.Context, name string, except []string) error {
	ids, err := e.Queries.UnsettledReceipts(ctx, eventsdb.UnsettledReceiptsParams{Subscriber: name, Excluded: periods.Patterns(except)})
	if err == nil && len(ids) > 0 {
		err = e.Queries.LockEvents(ctx, ids)
	}
	if err != nil {
		return err
	}
	return e.Queries.MarkEvents(ctx, eventsdb.MarkEventsParams{Subscriber: name, Ids: ids, Finished: ids})
}
