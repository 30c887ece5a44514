package status

import (
	"cmp"
	"context"
	"fmt"
	"maps"
	"slices"
	"time"

	"github.com/outbox/outbox/internal/group/periods"
	"github.com/outbox/outbox/internal/operate/states"
	"github.com/outbox/outbox/internal/pg/batch"
	"github.com/outbox/outbox/internal/pg/eventsdb"
)

// Awaited is a subscription that the group's active workers do not serve. Either a standby replica
// has recorded it, as in a rolling deploy that adds an event type, or a deploy has dropped it. A
// subscriber that waits for both reasons has one Awaited for each.
//
// The matching events are delivered when a replica with the subscription takes over. Until then,
// they can be marked as published, but the archive keeps them.
type Awaited struct {
	Subscriber string        // the subscriber's name
	Types      []string      // the event types that the active workers skip
	Since      time.Time     // when the events began to wait
	Events     states.Number // the number of matching events committed since then
	Dropped    bool          // whether the subscriber has had all of these types in an earlier version
}

// addAwaited fills in the awaited subscriptions of each group.
func (o *Overview) addAwaited(ctx context.Context, q *eventsdb.Queries) error {
	awaiting, err := q.GroupsWithPeriods(ctx)
	if err != nil {
		return fmt.Errorf("read the subscriptions of standbys: %w", err)
	}
	return batch.Each(ctx, awaiting, func(ctx context.Context, group string) error {
		i := slices.IndexFunc(o.Groups, func(g Group) bool { return g.Name == group })
		if i < 0 {
			return nil
		}
		bySubscriber, err := periods.Read(ctx, q, group)
		if err != nil {
			return err
		}
		o.Groups[i].Awaited, err = ListAwaited(ctx, q, bySubscriber)
		return err
	})
}

// ListAwaited returns the awaited subscriptions in some periods, sorted by subscriber.
func ListAwaited(ctx context.Context, q *eventsdb.Queries, bySubscriber map[string][]periods.Period) ([]Awaited, error) {
	var list []Awaited
	var steps []batch.Step
	for _, name := range slices.Sorted(maps.Keys(bySubscriber)) {
		for _, dropped := range []bool{false, true} {
			i := len(list)
			list = append(list, Awaited{})
			steps = append(steps, func(ctx context.Context) (err error) {
				list[i], err = countAwaited(ctx, q, bySubscriber[name], dropped)
				return err
			})
		}
	}
	err := batch.Do(ctx, steps...)
	return slices.DeleteFunc(list, func(a Awaited) bool { return len(a.Types) == 0 }), err
}

// These limits bound how many events [countAwaited] examines for one subscriber.
const (
	maxAwaitedScan  = 50_000
	awaitedPageSize = 10_000
)

// countAwaited sums up the periods of one subscriber, either for its dropped types or for the
// others. An event that matches both kinds counts as dropped.
//
// A period is a time span in which the active workers skip types that another version wants. A
// period that has ended counts only if events were skipped during it.
func countAwaited(ctx context.Context, q *eventsdb.Queries, list []periods.Period, dropped bool) (Awaited, error) {
	awaited := Awaited{Subscriber: list[0].Subscriber, Dropped: dropped}
	var scanned int64
	for i, period := range list {
		if dropped {
			period.Awaited = periods.Omit(period.Awaited, periods.Omit(period.Awaited, period.Dropped))
		} else {
			period.Served = periods.Union(period.Served, period.Dropped)
		}
		waiting := period.Waiting().Include
		if len(waiting) == 0 {
			continue
		}

		search := periods.NewSearch()
		search.CountOnly = true
		for !search.Done && scanned+search.Scanned < maxAwaitedScan {
			_, err := search.Next(ctx, q, period, waiting, awaitedPageSize)
			if err != nil {
				return awaited, err
			}
		}
		scanned += search.Scanned
		if search.Found == 0 && i < len(list)-1 {
			continue
		}

		awaited.Types = periods.Union(awaited.Types, waiting)
		awaited.Since = cmp.Or(awaited.Since, period.Since.UTC())
		awaited.Events.N += search.Found
		awaited.Events.AtLeast = awaited.Events.AtLeast || !search.Done
	}
	return awaited, nil
}
