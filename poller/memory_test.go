package poller

import (
	"maps"
	"slices"
	"testing"

	"pgregory.net/rapid"

	"github.com/outbox/outbox/dispatch"
	"github.com/outbox/outbox/poller/internal/queue"
)

// TestLoopSurvivesFailovers resets the database to an earlier state, as a failover to a lagging
// standby does. Recent events and outcomes vanish, and their ids are reused.
func TestLoopSurvivesFailovers(t *testing.T) {
	t.Parallel()
	rapid.Check(t, func(t *rapid.T) {
		s := newSimulation(t, PerAggregate, 1+uniform(3).Draw(t, "more subscribers"))
		// Relax the checks, because a failover causes duplicate deliveries.
		s.foreignIDs = true
		s.overlap = true
		steps := func() {
			for range historySteps / 3 {
				s.step()
			}
		}
		steps()

		// Save the state that the standby has replicated.
		records := cloneAll(s.db.records)
		owed := cloneAll(s.db.owed)
		lastValue := s.db.lastValue
		fate := maps.Clone(s.lastOutcome)
		returning := s.db.absentee
		closed := maps.Clone(s.db.closed)
		steps()

		s.Log("failover")
		s.db.absentee = returning
		s.db.closed = closed
		s.db.records = records
		s.db.owed = owed
		s.db.lastValue = lastValue
		s.db.open = nil
		s.db.failovers++
		for c, kind := range fate { // Replays that were requested since then are lost too.
			if kind != dispatch.Retry {
				s.lastOutcome[c] = kind
			}
		}
		maps.DeleteFunc(s.lastOutcome, func(c deliveryKey, _ dispatch.Kind) bool { return s.db.record(c.id) == nil })
		s.reconnect()
		steps()
		s.finish()
	})
}

func cloneAll[T any](list []*T) (copied []*T) {
	for _, one := range list {
		copied = append(copied, new(*one))
	}
	return copied
}

// reconnect mimics the poller on a new session: it resets its memory if the database has lost an
// event in flight. Outcomes that are already pending are still written.
func (s *simulation) reconnect() {
	s.loop.memory.Discard()
	m := s.loop.poller.currentMemory.Load()
	if slices.ContainsFunc(m.InFlight(), func(r *queue.Row) bool { return s.db.lossOf(r) != 0 }) {
		s.retireWorker()
		s.loop.poller.resetMemory()
	}
	s.loop.fetchLoop = s.loop.poller.newFetchLoop(s.loop.term)
	s.captureOutcomes()
}
