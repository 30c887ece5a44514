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
	"github.com/outbox/outbox/poller/internal/schedule"
)

// A drain takes over after any history. Transactions stay open and subscribers stay paused, while
// handlers fail and publish. The drain must end, and leave no event that could be delivered.
func TestDrainEndsWhenNothingCanBeDelivered(t *testing.T) {
	t.Parallel()
	rapid.Check(t, func(t *rapid.T) {
		w := newWorld(t, Ordering(below(2).Draw(t, "ordering")), 1+below(3).Draw(t, "more subscribers"))
		for range historySteps / 2 {
			w.step()
		}
		w.quiet = true
		w.loop.memory.Close()
		w.work()
		for range below(12).Draw(t, "backlog") {
			w.commitOne()
		}
		w.employ(*w.loop.cfg)
		scheduled := below(3).Draw(t, "scheduled events")
		d := newDrain(func(context.Context) error {
			scheduled--
			if scheduled >= 0 {
				w.commitOne()
			}
			return nil
		})
		w.loop.poller.drain, w.loop.drain, w.loop.source = d, d, stoppedClock{w}
		w.runDrain(d)
		for _, r := range w.loop.readers {
			if !r.halted() {
				w.checkDrained(d, r)
			}
		}
	})
}

// stoppedClock is a world in which no retry becomes due by waiting, unless the drain waits for it.
type stoppedClock struct{ *world }

func (s stoppedClock) Due(ctx context.Context, subscriber string, r *schedule.Retries, limit int) (schedule.DuePage, error) {
	page, err := s.world.Due(ctx, subscriber, r, limit)
	page.NextIn = time.Hour
	return page, err
}

// commitOne publishes an event, unless an open transaction writes the aggregate.
func (w *world) commitOne() {
	if key := tableKey(1 + below(worldAggregates+1).Draw(w.T, "aggregate")); !w.db.writes(key) {
		tx := w.db.begin(key)
		w.publish(tx)
		w.db.commit(tx)
	}
}

func (w *world) runDrain(d *drain) {
	o := w.loop.owner
	followUps := 40
	for range 10_000 {
		for _, r := range o.readers {
			// it waits for no clock
			r.prepareAt = time.Time{}
			r.crowded = time.Unix(1, 0)
		}
		if d.awaitsRetry(o, time.Now()) && below(20).Draw(w.T, "a second passes") == 0 {
			w.passSecond(d)
		}
		o.readInbox()
		o.watchReceivers()
		if work, _ := o.choose(); work != nil {
			w.must(work(context.Background()))
		} else if errors.Is(d.atRest(context.Background(), o), errDrained) {
			return
		}
		switch {
		case below(3).Draw(w.T, "handlers are slow") == 2:
		case w.start():
		case len(w.running) > 0:
			r := pick(w, w.running)
			if followUps > 0 && !r.Unwanted && below(4).Draw(w.T, "publishes") == 3 {
				followUps--
				w.commitOne()
				w.end(r, dispatch.Delivered)
			} else {
				w.end(r, pick(w, []dispatch.Kind{dispatch.Delivered, dispatch.Retry, dispatch.Dead}))
			}
		default:
			w.write()
			w.report()
		}
		w.check()
	}
	w.Fatalf("the drain does not end: %s", w.describe())
}

// passSecond moves the database's clock and the drain's.
func (w *world) passSecond(d *drain) {
	w.db.now += time.Second.Microseconds()
	for _, r := range w.loop.readers {
		r.retries.FromStart(time.Now())
	}
	for key, retry := range d.retries {
		retry.due = retry.due.Add(-time.Second)
		d.retries[key] = retry
	}
}

func (w *world) checkDrained(d *drain, r *reader) {
	if slices.ContainsFunc(w.unsettled(), func(o queue.Outcome) bool { return o.Row.Subscriber == r.index }) {
		w.Fatalf("an outcome of %s is not settled", r.Name)
	}
	blocked := map[queue.Aggregate]bool{}
	for _, e := range w.db.records {
		row := w.db.lacked(r.Name, e)
		switch {
		case row == nil || row.State == queue.Dead || blocked[e.key]:
		case row.State == queue.Waiting || d.leaves(r, e.id):
			blocked[e.key] = w.db.holdBack
			if d.outcome().NextDue.IsZero() {
				w.Fatalf("event %d waits for a retry, and nothing is said to be due", e.id)
			}
		default:
			w.Fatalf("event %d is left for %s: %s", e.id, r.Name, w.describe())
		}
	}
}

func TestDrainGivesUpOnMarksThatKeepFailing(t *testing.T) {
	t.Parallel()
	d := newDrain(nil)
	now := time.Now()
	for i, failure := range []string{"locked", "", "locked", "locked"} {
		now = now.Add(2 * refusalPatience)
		if err := d.checkMarks(failure, now); (err != nil) != (i == 3) {
			t.Errorf("look %d: %v", i, err)
		}
	}
}
