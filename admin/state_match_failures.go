package admin

import (
	"cmp"
	"context"
	"slices"
)

// scanParts is a faster [roster.scanPage] for [Count] and [Find], which only need to know which
// deliveries match. The events passed to visit may have only ID and LackedBy set.
func (r *roster) scanParts(ctx context.Context, f Filter, p Page, scanLimit int64, visit func(Event)) (next *int64, err error) {
	if f.State == Dead || f.State == Retrying {
		return r.scanPageWith(ctx, r.matchingFailures, f, p, scanLimit, visit)
	}
	return r.scanPage(ctx, f, p, scanLimit, visit)
}

// matchingFailures is a [matcher] for the states [Dead] and [Retrying].
//
// A failure is stored either in events.outbox or, for a single subscriber, in events.outbox_owed.
// Only an event with a failure in events.outbox needs its full state derived. For other events, the
// rows in events.outbox_owed are enough. That avoids the slowest queries, which read each
// subscriber's progress and the aggregate's earlier events.
func (r *roster) matchingFailures(ctx context.Context, f Filter, ids []int64) ([]Event, error) {
	failedRows, err := r.q.FailedRowsAmong(ctx, ids)
	if err != nil {
		return nil, err
	}
	found, err := r.matching(ctx, f, failedRows)
	if err != nil {
		return nil, err
	}

	owed, err := r.q.OwedOf(ctx, ids)
	if err != nil {
		return nil, err
	}
	for _, row := range owed {
		_, rowFailed := slices.BinarySearch(failedRows, row.OutboxID)
		l := owedDelivery(row)
		otherSubscriber := f.Subscriber != "" && f.Subscriber != l.Subscriber
		if rowFailed || otherSubscriber || l.State != f.State || !f.matchesError(l.LastError) {
			continue
		}

		if len(found) == 0 || found[len(found)-1].ID != row.OutboxID {
			found = append(found, Event{ID: row.OutboxID})
		}
		e := &found[len(found)-1]
		e.LackedBy = append(e.LackedBy, l)
		// Sort the names bytewise, to agree with [roster.matching]. OwedOf sorts them by the
		// database's collation.
		slices.SortFunc(e.LackedBy, func(a, b Lack) int { return cmp.Compare(a.Subscriber, b.Subscriber) })
	}

	slices.SortFunc(found, func(a, b Event) int { return cmp.Compare(a.ID, b.ID) })
	return found, nil
}
