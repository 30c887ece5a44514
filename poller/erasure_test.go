package poller

import (
	"slices"
	"testing"

	"pgregory.net/rapid"

	"github.com/outbox/outbox/dispatch"
	"github.com/outbox/outbox/poller/internal/queue"
)

// An erased event must not start once the loop has read the erasure counter, which it does every
// second. The delivery guarantees still hold for all other events, including later ones of the same
// aggregate.
func TestLoopDropsErasedEvents(t *testing.T) {
	t.Parallel()
	rapid.Check(t, func(t *rapid.T) {
		s := newSimulation(t, rapid.SampledFrom([]Ordering{PerAggregate, None}).Draw(t, "ordering"), 1+uniform(2).Draw(t, "more subscribers"))
		s.erased = map[int64]int64{}
		for range historySteps {
			s.step()
			if uniform(8).Draw(t, "a second passes") == 7 {
				s.loop.statesFresh = false
			}
		}
		s.finish()
	})
}

// erase simulates an operator who deletes all events of an aggregate. The loop is not notified.
func (s *simulation) erase() {
	key := aggregateKey(1 + uniform(simAggregates).Draw(s.T, "aggregate"))
	s.Logf("erase %d", key.ID[15])
	s.db.erasures++
	s.db.owed = slices.DeleteFunc(s.db.owed, func(d *owedRow) bool { return d.key == key })
	s.db.records = slices.DeleteFunc(s.db.records, func(r *record) bool {
		if r.key == key {
			s.erased[r.id] = s.db.erasures
		}
		return r.key == key
	})
	// The loop may be about to learn of a retry that no longer exists. That is the same as if
	// another worker had resolved it, so relax the checks in the same way.
	for _, settled := range slices.Concat(append(s.loop.mailbox.pending.settled, s.committed)...) {
		s.overlap = s.overlap || settled.Row.Aggregate == key && settled.Result.Kind == dispatch.Retry
	}
}

// checkErased reports whether r has been erased. It fails the test if the loop already knew that.
func (s *simulation) checkErased(r *queue.Row) bool {
	erasure, erased := s.erased[r.ID]
	if erased && erasure <= s.erasuresRead {
		s.Fatalf("event %d was started, want it dropped: the loop had read of its erasure", r.ID)
	}
	return erased
}
