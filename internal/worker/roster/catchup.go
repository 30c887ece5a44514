package roster

import (
	"context"
	"slices"

	"github.com/outbox/outbox/db/eventsdb"
	"github.com/outbox/outbox/internal/worker/periods"
)

// withSkippedEvents returns the subscribers whose events may have been skipped by earlier workers
// while a standby was waiting for them. See package periods.
func (r *Registrar) withSkippedEvents(s snapshot) []Subscriber {
	var behind []Subscriber
	for _, sub := range r.Subscribers {
		if slices.ContainsFunc(r.periodsOf(s, sub), func(p periods.Period) bool { return p.HasEventsFor(sub.Types) }) {
			behind = append(behind, sub)
		}
	}
	return behind
}

// oweSkipped queues one page of skipped events for delivery, as rows of events.outbox_owed. Those
// rows also block the later events of their aggregates. oweSkipped reports whether there was a page
// left to process.
//
// Events that the old workers have not marked yet are queued too, because those workers' last
// writes may still be in progress.
func (r *Registrar) oweSkipped(ctx context.Context, q *eventsdb.Queries, s snapshot, progress *progress) (bool, error) {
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

// markPeriodsServed records that all skipped events of sub's types have been queued. It deletes
// sub's periods (the times during which events were skipped), unless a standby with other types
// still needs them.
func (r *Registrar) markPeriodsServed(ctx context.Context, q *eventsdb.Queries, s snapshot, sub Subscriber) error {
	needed := false
	for _, period := range r.periodsOf(s, sub) {
		period.Served = periods.Union(period.Served, sub.Types)
		period.Awaited = period.Waiting()
		needed = needed || len(period.Awaited) > 0
		if err := period.Save(ctx, q); err != nil {
			return err
		}
	}
	if needed {
		return nil
	}
	return q.ForgetPeriods(ctx, sub.Name)
}
