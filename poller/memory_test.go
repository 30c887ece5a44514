package poller

import (
	"maps"
	"slices"
	"testing"

	"pgregory.net/rapid"

	"github.com/outbox/outbox/dispatch"
	"github.com/outbox/outbox/poller/internal/queue"
)

// TestLoopSurvivesFailovers takes the database back to an earlier moment, as a standby that lacks
// the last transactions does. Events, marks and debts vanish, and ids come again.
func TestLoopSurvivesFailovers(t *testing.T) {
	t.Parallel()
	rapid.Check(t, func(t *rapid.T) {
		w := newWorld(t, PerAggregate, 1+below(3).Draw(t, "more subscribers"))
		// what was delivered comes again
		w.foreign = true
		w.overlap = true
		steps := func() {
			for range historySteps / 3 {
				w.step()
			}
		}
		steps()
		records := copies(w.db.records)
		owed := copies(w.db.owed)
		lastValue := w.db.lastValue
		fate := maps.Clone(w.fate)
		returning := w.db.returning
		closed := maps.Clone(w.db.closed)
		steps()
		w.Log("failover")
		w.db.returning = returning
		w.db.closed = closed
		w.db.records = records
		w.db.owed = owed
		w.db.lastValue = lastValue
		w.db.open = nil
		w.db.failovers++
		for c, kind := range fate { // a replay that the standby lacks asks for nothing
			if kind != dispatch.Retry {
				w.fate[c] = kind
			}
		}
		maps.DeleteFunc(w.fate, func(c call, _ dispatch.Kind) bool { return w.db.record(c.id) == nil })
		w.reconnect()
		steps()
		w.finish()
	})
}

func copies[T any](list []*T) (copied []*T) {
	for _, one := range list {
		copied = append(copied, new(*one))
	}
	return copied
}

// reconnect is what the poller does with its memory in a new session. Outcomes that the settler has
// are still written.
func (w *world) reconnect() {
	w.loop.memory.Discard()
	m := w.loop.poller.current.Load()
	if slices.ContainsFunc(m.Flying(), func(r *queue.Row) bool { return w.db.lossOf(r) != 0 }) {
		w.leaveBehind()
		w.loop.poller.newMemory()
	}
	w.loop.owner = w.loop.poller.newOwner(w.loop.term)
	w.collect()
}
