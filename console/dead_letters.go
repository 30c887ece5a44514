package console

import (
	"context"
	"slices"

	"github.com/outbox/outbox/internal/operate/inspect"
	"github.com/outbox/outbox/internal/operate/states"
)

// A withdrawn delivery is stored as a dead letter, and package inspect lists it as one. The console
// shows it only as withdrawn, because the actions on all dead letters skip it.

// listEvents is [inspect.List] without the withdrawn deliveries among dead letters.
func (c *Console) listEvents(ctx context.Context, f inspect.Filter, page states.Page) (inspect.Listing, error) {
	list, err := inspect.List(ctx, c.cfg.DB, f, page)
	if err != nil || f.State != states.Dead {
		return list, err
	}
	list.Events = dropWithdrawn(list.Events)
	for list.Next != nil {
		// Skip to the next failure, because a withdrawal can fill many pages.
		ids, next, err := c.scanFailures(ctx, f, states.Page{Limit: 1, Newest: page.Newest, After: list.Next})
		if err != nil || len(ids) == 0 {
			list.Next = next
			return list, err
		}
		if len(list.Events) == page.Limit {
			break
		}
		from := states.Page{Limit: page.Limit - len(list.Events), Newest: page.Newest, After: new(ids[0] - 1)}
		if page.Newest {
			from.After = new(ids[0] + 1)
		}
		more, err := inspect.List(ctx, c.cfg.DB, f, from)
		if err != nil {
			return list, err
		}
		list = inspect.Listing{Events: append(list.Events, dropWithdrawn(more.Events)...), Next: more.Next}
	}
	return list, nil
}

// countEvents is [inspect.Count] for the events of [Console.listEvents].
func (c *Console) countEvents(ctx context.Context, f inspect.Filter, limit int) (n int, complete bool, err error) {
	if f.State != states.Dead {
		return inspect.Count(ctx, c.cfg.DB, f, limit)
	}
	ids, next, err := c.scanFailures(ctx, f, states.Page{Limit: limit})
	return len(ids), next == nil, err
}

// scanFailures returns one page of the matching events that have a delivery which is not withdrawn.
func (c *Console) scanFailures(ctx context.Context, f inspect.Filter, page states.Page) (ids []int64, next *int64, err error) {
	err = inspect.WithScan(ctx, c.cfg.DB, f, func(r *states.Roster, filter states.Filter) (err error) {
		filter.SkipWithdrawn = true
		next, err = r.ScanParts(ctx, filter, page, inspect.LookAtMost, func(e states.Event) { ids = append(ids, e.ID) })
		return err
	})
	return ids, next, err
}

// dropWithdrawn removes the withdrawn deliveries from dead events, and the events that have no
// other.
func dropWithdrawn(events []states.Event) (failed []states.Event) {
	for _, e := range events {
		if shownState(e) != states.InWithdrawal {
			e.LackedBy = slices.DeleteFunc(e.LackedBy, func(l states.Delivery) bool { return l.Withdrawal != nil })
			failed = append(failed, e)
		}
	}
	return failed
}

// lessWithdrawn subtracts the withdrawn deliveries from a count of dead letters.
func lessWithdrawn(dead states.Number, withdrawn int64) states.Number {
	dead.N = max(0, dead.N-withdrawn)
	return dead
}
