package poller

import (
	"cmp"
	"context"
	"fmt"
	"slices"
	"strings"
	"time"

	"github.com/outbox/outbox/dispatch"
	"github.com/outbox/outbox/poller/internal/partition"
	"github.com/outbox/outbox/poller/internal/queue"
	"github.com/outbox/outbox/poller/internal/schedule"
)

// finish has the loop choose what to do until everything is at rest, where it finds nothing more to
// do, also after polls, without the sweep where it should not be needed, and checks that nothing is
// left.
func (w *world) finish() {
	w.Log("finish")
	w.quiet = true
	w.db.pausedNames = nil
	w.loop.knowsStates = false
	sweeps := w.foreign || w.overlap || w.silently
	if !sweeps {
		w.loop.sweepAt = time.Now().Add(time.Hour)
	}
	for len(w.db.open) > 0 {
		w.db.commit(w.db.open[0])
	}
	for _, f := range w.former {
		f.quiet = true
		f.work()
	}
	for polls, rounds := 0, 0; polls < 3; rounds++ {
		if rounds > 10_000 {
			w.Fatalf("does not come to rest: turns %v; %s", w.loop.turns, w.describe())
		}
		w.work()
		w.check()
		w.db.now++ // else a retry that is due by this machine's clock is never due by the database's
		w.loop.readInbox()
		w.loop.watchReceivers()
		switch work, _ := w.loop.choose(); {
		case work != nil:
			w.must(work(context.Background()))
		case w.ready():
		case w.advanceToNextRetry():
			polls = 0
		default:
			polls++
			w.loop.pace.RestartPoll(time.Time{}, true)
			if sweeps {
				w.sweepAll()
			}
		}
	}
	w.checkNothingIsLeft()
	w.sweepAll()
	w.check()
	for _, r := range w.loop.readers {
		if !w.foreign && r.cursor.Sure() != r.cursor.At() {
			w.Errorf("at rest the watermark is %d, the cursor %d", r.cursor.Sure(), r.cursor.At())
		}
		if inFlight, _ := r.lanes.Counts(); inFlight+r.lanes.WaitingReloads() != 0 {
			w.Errorf("at rest something is left in the lanes: %s", w.describe())
		}
	}
}

func (w *world) checkNothingIsLeft() {
	w.db.stamp()
	for _, r := range w.db.records {
		for _, name := range w.names() {
			if r.retryAt != deadLetter && (!r.published || w.db.lacked(name, r) != nil) {
				w.Fatalf("event %d of %d was lost for %s: %s", r.id, r.key.ID[15], name, w.describe())
			}
		}
	}
	w.checkMarks()
}

// gaveUp reports whether one of two workers has made a dead letter of an event, while the other one
// was still at it.
func (w *world) gaveUp(id int64, name string) bool {
	d := w.db.debt(id, name)
	return w.overlap && d != nil && !d.live()
}

// work handles and settles whatever is in the lanes.
func (w *world) work() {
	for _, r := range w.loop.readers {
		r.prepareAt = time.Time{} // it waits for no clock
	}
	for w.start() {
	}
	for len(w.running) > 0 {
		w.end(w.running[0], dispatch.Delivered)
		for w.start() {
		}
	}
	batch := append(w.unknown, w.handled...)
	slices.SortStableFunc(batch, func(a, b queue.Outcome) int { return cmp.Compare(a.Row.ID, b.Row.ID) })
	written := w.db.settle(batch)
	w.committed = append(w.committed, written...)
	w.unknown = nil
	w.handled = nil
	w.report()
}

// ready reports whether there is something for handlers.
func (w *world) ready() bool { return w.loop.memory.Startable()+len(w.handled) > 0 }

// advanceToNextRetry moves the clock if a retry waits for its time, which the loop has to know.
func (w *world) advanceToNextRetry() (moved bool) {
	advance := func(r *schedule.Retries, d schedule.DuePage) {
		if !d.Waits && r.Next.IsZero() { // else another reader may have moved the clock past this timer
			return
		}
		if r.Next.IsZero() {
			w.Fatal("a retry waits and the timer is not set")
		}
		w.db.now += d.NextIn.Microseconds()
		r.Next = time.Now()
		moved = true
	}
	for _, r := range w.loop.readers {
		d, _ := w.table().Due(context.Background(), r.Name, &r.retries, 0)
		if !w.overlap || !r.retries.Next.IsZero() { // a sweep finds the failures of a former owner
			advance(&r.retries, d)
		}
	}
	return moved
}

// check compares the loop's memory with the world.
func (w *world) check() {
	if n := w.loop.stats.rescues.Load(); n > 0 && !w.foreign && !w.overlap {
		w.Fatalf("the sweep rescued %d events: %s", n, w.describe())
	}
	w.checkMarks()
	for _, r := range w.loop.readers {
		var running, others []*queue.Row
		for _, e := range w.running {
			if e.Queue() == r.lanes {
				running = append(running, e)
				others = append(others, w.followers[e]...)
			}
		}
		for _, o := range w.unsettled() {
			if o.Row.Queue() == r.lanes {
				others = append(others, o.Row)
			}
		}
		if err := r.lanes.Audit(running, others); err != nil {
			w.Fatal(err)
		}
		if !w.foreign {
			w.checkCursor(r)
		}
	}
}

func (w *world) checkCursor(r *reader) {
	if id, passed := w.db.passedOpen(&r.cursor); passed {
		w.Fatalf("%s has passed %d, which is not committed", r.Name, id)
	}
	for _, e := range w.db.records {
		seen := e.id <= r.cursor.At() && len(r.cursor.Late([]int64{e.id})) == 0
		free := seen && !w.db.marked(e, r.Name) && w.db.state(e) == queue.Pending && !w.db.waits(r.Name, e)
		if free && !w.overlap && w.mine.Has(partition.Of(e.key.ID)) && !r.lanes.Covers(e.key, e.id) {
			w.Fatalf("%s has seen event %d, and nothing covers it: %s", r.Name, e.id, w.describe())
		}
	}
}

// checkMarks finds events that a subscriber has not got, while the database says that it has.
func (w *world) checkMarks() {
	for _, name := range w.names() {
		for _, r := range w.db.records {
			onward := func(d *debt) bool { return d.subscriber == name && d.key == r.key && d.onward && d.id < r.id }
			if fate := w.fate[call{name, r.id}]; fate == dispatch.Delivered || fate == dispatch.Dead || w.db.returning == name {
				continue
			}
			if w.db.wants(name, r) && w.db.lacked(name, r) == nil && !w.gaveUp(r.id, name) && !slices.ContainsFunc(w.db.owed, onward) {
				w.Fatalf("%s has not got event %d, and nothing says so", name, r.id)
			}
		}
	}
}

// describe shows what is in memory.
func (w *world) describe() string {
	var text strings.Builder
	for _, r := range w.loop.readers {
		fmt.Fprintf(&text, "\n%s: %+v %+v, in flight:", r.Name, r.cursor, r.retries)
		for _, e := range r.lanes.Flying() {
			fmt.Fprintf(&text, " %d", e.ID)
		}
	}
	for _, d := range w.db.owed {
		fmt.Fprintf(&text, "; owed %d to %s, onward %t, at %d of %d", d.id, d.subscriber, d.onward, d.retryAt, w.db.now)
	}
	return text.String()
}
