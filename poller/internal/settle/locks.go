package settle

import (
	"context"
	"slices"

	"github.com/outbox/outbox/dispatch"
	"github.com/outbox/outbox/internal/lib/idrange"
	"github.com/outbox/outbox/internal/pg/eventsdb"
	"github.com/outbox/outbox/poller/internal/queue"
)

// lockedEvents returns the sorted ids of the events for which an outcome in batch would have to
// wait for another transaction's row lock.
func (st *Store) lockedEvents(ctx context.Context, batch []queue.Outcome) ([]int64, error) {
	var p eventsdb.LockedEventsParams
	for _, o := range batch {
		p.Ids = append(p.Ids, o.Row.ID)
		p.Subscribers = append(p.Subscribers, st.Subscribers[o.Row.Subscriber])
		p.Updates = append(p.Updates, o.Row.Owed || o.Row.Unclaimed || o.Result.Kind != dispatch.Delivered)
	}
	locked, err := st.queries().LockedEvents(ctx, p)
	if err != nil {
		return nil, err
	}
	inLockedBlocks, err := st.lockedByMarks(ctx, batch)
	if err != nil {
		return nil, err
	}
	locked = append(locked, inLockedBlocks...)
	slices.Sort(locked)
	return slices.Compact(locked), nil
}

// lockedByMarks returns the ids of the outcomes that would set a bit in a locked row.
func (st *Store) lockedByMarks(ctx context.Context, batch []queue.Outcome) (ids []int64, err error) {
	planned := PlanWrites(batch, Rules{Subscribers: st.Subscribers}).Settle
	marks, err := st.queries().LockedMarks(ctx, eventsdb.LockedMarksParams{
		Subscribers: planned.MarkSubscribers,
		Blocks:      planned.MarkBlocks,
	})
	for _, mark := range marks {
		subscriber := slices.Index(st.Subscribers, mark.Subscriber)
		for _, o := range batch {
			setsBit := o.Row.Subscriber == subscriber || o.Row.AlsoSkippedBy.Has(subscriber)
			if setsBit && o.Row.ID>>idrange.BlockBits == mark.Block {
				ids = append(ids, o.Row.ID)
			}
		}
	}
	return ids, err
}
