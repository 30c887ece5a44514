package poller

import (
	"context"
	"errors"
	"slices"
	"testing"
	"time"

	"pgregory.net/rapid"

	"github.com/outbox/outbox/dispatch"
	"github.com/outbox/outbox/poller/internal/queue"
	"github.com/outbox/outbox/poller/internal/readplan"
)

// A drain (see [Poller.Drain]) starts after a series of random steps. Transactions stay open and
// subscribers stay paused, while handlers fail and publish more events. The drain must end, and
// leave no deliverable event behind.
func TestDrainEndsWhenNothingCanBeDelivered(t *testing.T) {
	t.Parallel()
	rapid.Check(t, func(t *rapid.T) {
		s := newSimulation(t, Ordering(uniform(2).Draw(t, "ordering")), 1+uniform(3).Draw(t, "more subscribers"))
		for range historySteps / 2 {
			s.step()
		}
		s.quiet = true
		s.db.holds = nil // A drain waits for the end of a hold.
		s.loop.memory.Close()
		s.deliverAll()
		for range uniform(12).Draw(t, "backlog") {
			s.commitOne()
		}
		s.startWorker(*s.loop.cfg)
		scheduled := uniform(3).Draw(t, "scheduled events")
		d := newDrain(func(context.Context) error {
			scheduled--
			if scheduled >= 0 {
				s.commitOne()
			}
			return nil
		})
		s.loop.poller.drain = d
		s.loop.drain = d
		s.loop.source = stoppedClock{s}
		s.runDrain(d)
		for _, r := range s.loop.readers {
			if !r.halted() {
				s.checkDrained(d, r)
			}
		}
	})
}

// stoppedClock reports each waiting retry as an hour away, so that real time does not fire the
// loop's retry timer. Only passSecond makes such retries due.
type stoppedClock struct{ *simulation }

func (s stoppedClock) Due(
	ctx context.Context, subscriber string, r *readplan.Retries, known queue.Known, limit int,
) (readplan.DuePage, error) {
	page, err := s.simulation.Due(ctx, subscriber, r, known, limit)
	page.NextIn = time.Hour
	return page, err
}

// commitOne publishes an event, unless an open transaction writes the aggregate.
func (s *simulation) commitOne() {
	if key := aggregateKey(1 + uniform(simAggregates+1).Draw(s.T, "aggregate")); !s.db.hasOpenWriter(key) {
		tx := s.db.begin(key)
		s.publish(tx)
		s.db.commit(tx)
	}
}

// runDrain interleaves the loop's tasks with random handler activity, until d is complete.
func (s *simulation) runDrain(d *drain) {
	loop := s.loop.fetchLoop
	followUps := 40
	for range 10_000 {
		for _, r := range loop.readers {
			// Skip the waits that depend on real time.
			r.prepareAt = time.Time{}
			r.crowdedSince = time.Unix(1, 0)
		}
		if d.awaitsRetry(loop, time.Now()) && uniform(20).Draw(s.T, "a second passes") == 0 {
			s.passSecond(d)
		}
		loop.readMailbox()
		loop.watchReceivers()
		task, chosen, _ := loop.choose()
		if task != readplan.NoTask {
			s.must(loop.runTask(context.Background(), task, chosen))
		} else if errors.Is(d.onIdle(context.Background(), loop), errDrained) {
			return
		}
		switch {
		case uniform(3).Draw(s.T, "handlers are slow") == 2:
		case s.startHandler():
		case len(s.running) > 0:
			r := pick(s, s.running)
			if followUps > 0 && !r.Unwanted && uniform(4).Draw(s.T, "publishes") == 3 {
				followUps--
				s.commitOne()
				s.finishHandler(r, dispatch.Delivered)
			} else {
				s.finishHandler(r, pick(s, []dispatch.Kind{dispatch.Delivered, dispatch.Retry, dispatch.Dead}))
			}
		default:
			s.writeOutcomes()
			s.reportSettled()
		}
		s.checkInvariants()
	}
	s.Fatalf("the drain does not end: %s", s.describe())
}

// passSecond advances the clocks of the database and the drain by one second.
func (s *simulation) passSecond(d *drain) {
	s.db.now += time.Second.Microseconds()
	for _, r := range s.loop.readers {
		r.retries.Restart(time.Now())
	}
	for key, retry := range d.retries {
		retry.due = retry.due.Add(-time.Second)
		d.retries[key] = retry
	}
}

// checkDrained verifies that each event left for r is a dead letter, awaits a retry, or is blocked.
func (s *simulation) checkDrained(d *drain, r *reader) {
	if slices.ContainsFunc(s.unsettled(), func(o queue.Outcome) bool { return o.Row.Subscriber == r.index }) {
		s.Fatalf("an outcome of %s is not settled", r.Name)
	}
	blocked := map[queue.Aggregate]bool{}
	for _, e := range s.db.records {
		row := s.db.undelivered(r.Name, e)
		switch {
		case row == nil || blocked[e.key]:
		case row.State == queue.Waiting || d.postpones(r, e.id):
			blocked[e.key] = s.db.blockOnFailure
			if d.summary().NextDue.IsZero() {
				s.Fatalf("event %d waits for a retry, and nothing is said to be due", e.id)
			}
		default:
			s.Fatalf("event %d is left for %s: %s", e.id, r.Name, s.describe())
		}
	}
}

func TestDrainGivesUpOnMarksThatKeepFailing(t *testing.T) {
	t.Parallel()
	d := newDrain(nil)
	now := time.Now()
	for i, failure := range []string{"locked", "", "locked", "locked"} {
		now = now.Add(2 * rejectionTimeout)
		if err := d.checkSettler(failure, now); (err != nil) != (i == 3) {
			t.Errorf("check %d: %v", i, err)
		}
	}
}
