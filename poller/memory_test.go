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
		backfilling := s.db.backfilling
		closed := maps.Clone(s.db.closed)
		steps()

		s.Log("failover")
		s.db.backfilling = backfilling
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

// The database can lose the marks of events that have left the memory. Their aggregate may still
// have a later event in flight, whose settlement must not let the lane resume ahead of them.
func TestLaneResumesAtItsFirstLostEvent(t *testing.T) {
	t.Parallel()
	rapid.Check(t, resumeAfterLostMarks)
}

func resumeAfterLostMarks(t *rapid.T) {
	const events = 40
	db := &modelDB{blockOnFailure: true, now: 1}
	loop := newTestLoop(t, db, smallPages)
	inFlight := rapid.Int64Range(2, events-1).Draw(t, "in flight")
	firstLost := rapid.Int64Range(1, inFlight).Draw(t, "first lost")
	othersFrom := rapid.Int64Range(1, firstLost).Draw(t, "other aggregates from")
	for id := int64(1); id <= events; id++ {
		key := aggregateKey(0)
		if othersFrom <= id && id < firstLost {
			key = aggregateKey(int(id))
		}
		tx := db.begin(key)
		db.insertNext(tx, 1)
		db.commit(tx)
		if id < inFlight {
			db.markDelivered(id)
		}
	}
	runTasks := func(limit int) {
		for range limit {
			task, r, _ := loop.choose()
			if err := loop.runTask(t.Context(), task, r); err != nil {
				t.Fatal(err)
			}
		}
	}
	runTasks(events)
	row := lanesOf(loop).Next()

	for _, r := range db.records[othersFrom-1:] {
		r.published = false
		r.bits = 0
	}
	loop.memory.Discard()
	loop.memory.AwaitInFlight()
	loop.fetchLoop = loop.poller.newFetchLoop(loop.term)
	runTasks(rapid.IntRange(0, 10).Draw(t, "tasks before the settlement"))
	kind := rapid.SampledFrom([]dispatch.Kind{dispatch.Delivered, dispatch.Retry}).Draw(t, "outcome")
	outcome := queue.Outcome{Row: row, Result: &dispatch.Outcome{Kind: kind}}
	lanesOf(loop).End(outcome, nil)
	loop.applySettlements([]queue.Settlement{{Outcome: outcome, Undone: true}})

	for range 10 * events {
		runTasks(1)
		for r := lanesOf(loop).Next(); r != nil; r = lanesOf(loop).Next() {
			if r.Aggregate == row.Aggregate {
				if r.ID != firstLost {
					t.Fatalf("the aggregate resumes at event %d, want %d", r.ID, firstLost)
				}
				return
			}
			done := queue.Outcome{Row: r, Result: &dispatch.Outcome{Kind: dispatch.Delivered}}
			lanesOf(loop).End(done, nil)
			loop.applySettlements(db.settle([]queue.Outcome{done}))
		}
	}
	t.Fatalf("the aggregate does not resume, want event %d", firstLost)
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
	s.loop.poller.memory().AwaitInFlight()
	s.loop.fetchLoop = s.loop.poller.newFetchLoop(s.loop.term)
	s.captureOutcomes()
}
