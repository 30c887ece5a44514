package roster

import (
	"context"
	"slices"

	"github.com/outbox/outbox/db/eventsdb"
	"github.com/outbox/outbox/internal/worker/periods"
)

// behind returns the subscribers for which skipped events can wait.
func (r *Registrar) behind(s stored) []Subscriber {
	var behind []Subscriber
	for _, sub := range r.Subscribers {
		if slices.ContainsFunc(r.periodsOf(s, sub), func(p periods.Period) bool { return p.HasEventsFor(sub.Types) }) {
			behind = append(behind, sub)
		}
	}
	return behind
}

// oweSkipped turns one page of skipped events into owed rows, which also block the later events of
// their aggregates. It reports whether it has done anything.
//
// Events that the old workers have not marked yet become owed too, because their last marks can
// still be on the way.
func (r *Registrar) oweSkipped(ctx context.Context, q *eventsdb.Queries, s stored, progress *progress) (bool, error) {
	for _, sub := range r.Subscribers {
		for _, period := range r.periodsOf(s, sub) {
			if !period.HasEventsFor(sub.Types) {
				continue
			}
			search := progress.searches[keyOf(period)]
			if search == nil {
				search = periods.NewSearch()
				progress.searches[keyOf(period)] = search
			}
			if search.Done {
				continue
			}
			ids, err := search.Next(ctx, q, period, sub.Types, r.beginPage())
			if err != nil {
				return false, err
			}
			n, err := q.OweSkipped(ctx, eventsdb.OweSkippedParams{Subscriber: sub.Name, Ids: ids})
			progress.owed[sub.Name] += n
			return true, err
		}
	}
	return false, nil
}

// servePeriods records that no event of a subscriber's types waits in its periods any more. The
// periods stay only while they have events for a standby with other types.
func (r *Registrar) servePeriods(ctx context.Context, q *eventsdb.Queries, s stored, sub Subscriber) error {
	needed := false
	for _, period := range r.periodsOf(s, sub) {
		period.Served = periods.Union(period.Served, sub.Types)
		period.Awaited = period.Waiting()
		needed = needed || len(period.Awaited) > 0
		err := period.Save(ctx, q)
		if err != nil {
			return err
		}
	}
	if needed {
		return nil
	}
	return q.ForgetPeriods(ctx, sub.Name)
}
