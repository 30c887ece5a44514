package poller

import (
	"slices"
	"testing"

	"pgregory.net/rapid"

	"github.com/outbox/outbox/dispatch"
	"github.com/outbox/outbox/poller/internal/queue"
)

// No erased event starts once the loop has read the states. Later events of the aggregate, and all
// other events, keep their promises.
func TestLoopDropsErasedEvents(t *testing.T) {
	t.Parallel()
	rapid.Check(t, func(t *rapid.T) {
		w := newWorld(t, rapid.SampledFrom([]Ordering{PerAggregate, None}).Draw(t, "ordering"), 1+below(2).Draw(t, "more subscribers"))
		w.erased = map[int64]int64{}
		for range historySteps {
			w.step()
			if below(8).Draw(t, "a second passes") == 7 {
				w.loop.knowsStates = false
			}
		}
		w.finish()
	})
}

// erase is an operator who erases an aggregate. No notification arrives.
func (w *world) erase() {
	key := tableKey(1 + below(worldAggregates).Draw(w.T, "aggregate"))
	w.Logf("erase %d", key.ID[15])
	w.db.erasures++
	w.db.owed = slices.DeleteFunc(w.db.owed, func(d *debt) bool { return d.key == key })
	w.db.records = slices.DeleteFunc(w.db.records, func(r *record) bool {
		if r.key == key {
			w.erased[r.id] = w.db.erasures
		}
		return r.key == key
	})
	// The loop is about to hear of a blocker that is gone, as if a former owner had ended it.
	for _, s := range slices.Concat(append(w.loop.inbox.news.settled, w.committed)...) {
		w.overlap = w.overlap || s.Row.Aggregate == key && s.Result.Kind == dispatch.Retry
	}
}

// startsErased reports whether an event is erased. The loop must not know that yet.
func (w *world) startsErased(r *queue.Row) bool {
	erasure, erased := w.erased[r.ID]
	if erased && erasure <= w.erasuresRead {
		w.Fatalf("event %d was started after the loop had read of its erasure", r.ID)
	}
	return erased
}
