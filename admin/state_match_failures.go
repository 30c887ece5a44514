package admin

import (
	"cmp"
	"context"
	"slices"
)

// scanParts is [roster.search] for a caller that only counts events, or takes their parts. An
// event may have only its ID and LackedBy.
func (r *roster) scanParts(ctx context.Context, f Filter, p Page, scanLimit int64, visit func(Event)) (next *int64, err error) {
	if f.State == Dead || f.State == Retrying {
		return r.scanPageWith(ctx, r.matchingFailures, f, p, scanLimit, visit)
	}
	return r.scanPage(ctx, f, p, scanLimit, visit)
}

// matchingFailures is a quicker [roster.matching] for the states Dead and Retrying. Unless an
// event's own row has failed, its owed rows have all its failures. So it needs neither the marks
// nor the earlier events of the aggregate, which take most of the time.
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
		// The database sorts names by its collation.
		slices.SortFunc(e.LackedBy, func(a, b Lack) int { return cmp.Compare(a.Subscriber, b.Subscriber) })
	}
	slices.SortFunc(found, func(a, b Event) int { return cmp.Compare(a.ID, b.ID) })
	return found, nil
}
