package settle

import (
	"context"
	"slices"

	"github.com/outbox/outbox/internal/pg/errtext"
	"github.com/outbox/outbox/internal/pg/eventsdb"
	"github.com/outbox/outbox/poller/internal/queue"
)

// exemptAwaited clears Orphaned for the events that a deploy in progress is going to deliver, so
// that nobody is alerted. Their dead letters stay in the database, and keep them after a rollback.
//
// The answer is not cached, because a replica may publish as soon as it is ready. If the query
// fails, all of the events are reported.
func (st *Store) exemptAwaited(ctx context.Context, list []queue.Settlement) {
	var types []string
	for i := range list {
		if list[i].Orphaned {
			types = append(types, list[i].Row.EventType)
		}
	}
	if len(types) == 0 {
		return
	}
	slices.Sort(types)
	awaited, err := st.queries().AwaitedByDeploy(ctx, slices.Compact(types))
	if err != nil {
		return
	}
	for i := range list {
		if slices.Contains(awaited, list[i].Row.EventType) {
			list[i].Orphaned = false
		}
	}
}

// mirrorUnclaimed makes the rows of the unclaimed events in [from, to] that have the given types
// show their dead letters, unless a deploy in progress is going to deliver them. retry_count never
// falls, so those would trip an alert on that column even after their delivery.
func (s *Stamper) mirrorUnclaimed(ctx context.Context, from, to int64, types []string) error {
	if len(types) == 0 {
		return nil
	}
	awaited, err := s.queries().AwaitedByDeploy(ctx, types)
	if err != nil && errtext.SQLState(err) != errtext.InsufficientPrivilege {
		return err
	}
	types = slices.DeleteFunc(types, func(name string) bool { return slices.Contains(awaited, name) })
	return s.queries().MirrorUnclaimed(ctx, eventsdb.MirrorUnclaimedParams{FromID: from, ToID: to, EventTypes: types})
}

// countUnreported returns how many of the planned dead letters without a subscriber are not
// Orphaned in list. Either a deploy awaits them, or the database has declined them because they
// have a subscriber by now, or because another group wrote them first.
func (w *Writes) countUnreported(list []queue.Settlement) (n int) {
	for _, subscriber := range w.Settle.Subscribers {
		if subscriber == "" {
			n++
		}
	}
	for i := range list {
		if list[i].Orphaned {
			n--
		}
	}
	return n
}
