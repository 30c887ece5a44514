package queue

import (
	"slices"
	"time"

	"github.com/outbox/outbox/poller/internal/flow"
)

// How lanes carry out the decisions of package flow.

// Receiver returns the state of the subscriber's receiver.
func (ls *Lanes) Receiver() flow.Status {
	ls.mu.Lock()
	defer ls.mu.Unlock()
	return ls.flow.Status()
}

// StartAt returns when a handler may start that has to wait now; zero: none waits for a time.
func (ls *Lanes) StartAt() (at time.Time) {
	ls.mu.Lock()
	defer ls.mu.Unlock()
	if !ls.stopped() && ls.fresh.len()+ls.retries.len() > 0 {
		_, at = ls.flow.Permit(ls.now())
	}
	return at
}

// Recalls hands out the events to make due. A recall waits while its event is in flight, since
// the attempt may not be committed yet.
func (ls *Lanes) Recalls() (ready []flow.Recall) {
	ls.mu.Lock()
	defer ls.mu.Unlock()
	ls.recalls = slices.DeleteFunc(append(ls.recalls, ls.flow.Recalls()...), func(r flow.Recall) bool {
		if !ls.flies(r.ID) {
			ready = append(ready, r)
		}
		return !ls.flies(r.ID)
	})
	return ready
}

// WantsRetries reports whether due retries are to be read. They stay in the database while the
// probes have enough to choose from: else parked events would come back at once.
func (ls *Lanes) WantsRetries() bool {
	ls.mu.Lock()
	defer ls.mu.Unlock()
	return !ls.flow.Doubtful() || ls.retries.empty() && len(ls.reloads) == 0
}

// now reads the clock if the time can decide whether a call starts.
func (ls *Lanes) now() (now time.Time) {
	if ls.flow.NeedsClock() {
		now = ls.limits.Now()
	}
	return now
}

func (r *Row) facts() flow.Event {
	return flow.Event{
		ID: r.ID, Aggregate: r.Aggregate.ID, Kind: flow.Kind{AggregateType: r.Aggregate.Type, Type: r.EventType},
		Failures: r.RetryCount, Retry: r.State == Due,
	}
}

// ready returns the lanes of both ready lists.
func (ls *Lanes) ready() []*lane {
	return slices.Concat(ls.fresh.lanes[ls.fresh.head:], ls.retries.lanes[ls.retries.head:])
}

// unlist takes a lane off its ready list.
func (ls *Lanes) unlist(l *lane) {
	l.ready = false
	ls.fresh.delete(l)
	ls.retries.delete(l)
}

// takeProbe starts the event that flow picks among those that would get a slot.
func (ls *Lanes) takeProbe() *Row {
	lanes := ls.ready()
	i := ls.flow.Pick(func(yield func(int, flow.Event) bool) {
		for i, l := range lanes {
			if head := l.queue[0]; ls.slotsFor(ls.listFor(head)) > 0 && !yield(i, head.facts()) {
				return
			}
		}
	})
	if i < 0 {
		return nil
	}
	ls.unlist(lanes[i])
	ls.start(lanes[i])
	return lanes[i].current
}

// bypassDepth is how many of the newest ready lanes are searched for one that may bypass the pace.
const bypassDepth = 256

// newestToBypass returns the index in the list fresh of the last lane whose head may bypass the
// pace, or -1. Batches are exempt: the pace limits their calls, and not the events in them.
func (ls *Lanes) newestToBypass() int {
	if ls.limits.Batches > 0 || ls.slotsFor(&ls.fresh) <= 0 {
		return -1
	}
	lanes := ls.fresh.lanes
	for i := len(lanes) - 1; i >= max(ls.fresh.head, len(lanes)-bypassDepth); i-- {
		if ls.flow.MayBypass(lanes[i].queue[0].facts()) {
			return i
		}
	}
	return -1
}

// takeNewest starts the event of [Lanes.newestToBypass].
func (ls *Lanes) takeNewest() *Row {
	i := ls.newestToBypass()
	if i < 0 {
		return nil
	}
	l := ls.fresh.lanes[i]
	ls.fresh.lanes = slices.Delete(ls.fresh.lanes, i, i+1)
	l.ready = false
	ls.start(l)
	return l.current
}

// park makes room for new events if the queues fill most of the memory. The heads of lanes become
// retries without a call. Batches are exempt: retries come one by one, and would be slow to drain.
func (ls *Lanes) park(now time.Time) {
	above := func(quarters int) bool {
		return ls.queued > ls.limits.Rows/4*quarters || ls.queuedBytes > ls.limits.Bytes/4*quarters
	}
	if !ls.flow.Doubtful() || ls.limits.Batches > 0 || !above(3) {
		return
	}
	for _, l := range ls.ready() {
		if !above(1) || ls.stopped() {
			return
		}
		head := l.queue[0]
		if result := ls.flow.Park(head.facts(), now); result != nil {
			ls.unlist(l)
			ls.start(l)
			ls.record(Outcome{Row: head, Result: result})
		}
	}
}
