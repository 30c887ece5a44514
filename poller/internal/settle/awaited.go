package settle

import (
	"context"
	"slices"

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
