package queue

import (
	"cmp"
	"slices"

	"github.com/outbox/outbox/dispatch"
	"github.com/outbox/outbox/poller/internal/flow"
)

// This file assigns events to handler slots and passes their outcomes to the settler, which commits
// them. A slot is the right to run one handler call. A lane is the queue of one aggregate, and its
// head is the first queued event.

// Startable returns how many handlers could be started now.
func (ls *Lanes) Startable() int {
	if !ls.hasQueued.Load() {
		return 0
	}
	ls.mu.Lock()
	defer ls.mu.Unlock()
	return ls.startable(ls.slots())
}

// startable returns how many handlers could be started if the subscriber had that many slots.
func (ls *Lanes) startable(slots int) int {
	if ls.stopped() || ls.running >= slots {
		return 0
	}
	untried := min(ls.fresh.len()+ls.replays.len(), ls.slotsWithin(slots, &ls.fresh))
	retries := max(0, min(ls.retries.len(), ls.slotsWithin(slots, &ls.retries)))
	if ls.flow.Unrestricted() {
		return min(slots-ls.running, untried+retries)
	}

	// Flow control is limiting calls. Each permit is valid for starting only one call.
	permit, _ := ls.flow.Permit(ls.nowIfNeeded())
	switch permit {
	case flow.None:
		return 0
	case flow.Untried:
		return min(1, untried)
	case flow.Newest:
		if list, _ := ls.newestToBypass(); list == nil {
			return 0
		}
		return 1
	default:
		return min(1, untried+retries)
	}
}

// stopped reports whether a pause or backpressure from the settler keeps handlers from starting.
func (ls *Lanes) stopped() bool {
	return ls.paused || (ls.limits.Unsettled > 0 && ls.unsettled >= ls.limits.Unsettled)
}

// submit passes an outcome to the settler, and counts it against [Limits.Unsettled] if the settler
// writes it at once. A receipt must not count, or handlers would wait while the settler lingers.
func (ls *Lanes) submit(o Outcome) {
	if o.HoldsLane() {
		o.Row.countsAsUnsettled = true
		ls.unsettled++
	}
	ls.recordHandled(o.Row)
	ls.passToSettler(o)
}

// slotsFor returns how many of the free slots the lanes on list may use.
func (ls *Lanes) slotsFor(list *readyList) int { return max(0, ls.slotsWithin(ls.slots(), list)) }

func (ls *Lanes) slotsWithin(slots int, list *readyList) int {
	free := slots - ls.running
	switch {
	case ls.suspended > 0:
		return 0
	case list == &ls.retries:
		return min(free, max(1, slots/2)-ls.retrying)
	case ls.limits.Batches > 0:
		return min(free, ls.limits.Batches-(ls.running-ls.retrying))
	default:
		return free
	}
}

// Suspend keeps further calls from starting until resume is called.
func (ls *Lanes) Suspend() (resume func()) {
	add := func(n int) {
		ls.mu.Lock()
		defer ls.mu.Unlock()
		ls.suspended += n
	}
	add(1)
	return func() { add(-1) }
}

// Next starts the head of a ready lane and returns it, or returns nil if no event may start. The
// caller must pass the event's outcome to [Lanes.End].
//
// Retries and new events cannot starve each other. Retries use at most half of the slots. When both
// are waiting, retries get every second pick while they use less than a quarter of the slots, and
// every fourth pick otherwise.
//
// Replays alternate with new events in the remaining picks. Either may use all slots while none of
// the other kind is ready.
func (ls *Lanes) Next() *Row {
	if !ls.hasQueued.Load() {
		return nil
	}
	ls.mu.Lock()
	defer ls.mu.Unlock()
	if ls.stopped() {
		return nil
	}
	ls.openWindow()
	now := ls.nowIfNeeded()
	permit, _ := ls.flow.Permit(now)
	var r *Row
	switch permit {
	case flow.Any, flow.Untried:
		r = ls.take(permit == flow.Any)
	case flow.Probe:
		r = ls.takeProbe()
	case flow.Newest:
		r = ls.takeNewest()
	}
	if r != nil {
		r.Paced = !ls.flow.Unrestricted()
		r.MadeRoom = ls.madeRoom()
		r.lane.call = ls.flow.Start(permit, now)
		r.lane.isProbe = permit == flow.Probe
	}
	return r
}

// Pause pauses or resumes the subscriber. No handler starts during a pause. Resuming also resets
// the adaptive rate limit.
func (ls *Lanes) Pause(paused bool) {
	ls.mu.Lock()
	defer ls.mu.Unlock()
	if ls.paused && !paused {
		ls.flow.Resume()
	}
	ls.paused = paused
}

// Paused reports whether [Lanes.Pause] has paused the subscriber.
func (ls *Lanes) Paused() bool {
	ls.mu.Lock()
	defer ls.mu.Unlock()
	return ls.paused
}

// End frees the slot of a handled row and passes its outcome to the settler. Both happen under one
// lock, so the settler receives a lane's outcomes in order. End reports whether the caller must
// wake the fetch loop.
//
// For a failure it first calls report with the outcome that will be stored, which flow control may
// have changed. An event that returns to its queue is reported as a retry without a delay. report
// may be nil.
func (ls *Lanes) End(o Outcome, report func(stored dispatch.Outcome)) (wakeLoop bool) {
	ls.mu.Lock()
	defer ls.mu.Unlock()
	l := o.Row.lane
	wasUnrestricted := ls.flow.Unrestricted()
	now := ls.nowIfNeeded()
	result := o.Result
	failed := result.Kind != dispatch.Delivered
	if wasUnrestricted && failed {
		now = ls.limits.Now() // flow control always needs the time of a failure
	}
	if l.isProbe {
		defer ls.park(now)
	}

	o.Result = ls.flow.Ended(l.call, o.Row.flowEvent(), result, now)
	if failed && report != nil {
		stored := o.Result
		if stored == nil {
			stored = flow.Requeued(result)
		}
		// Logging can block, so release the lock. The lane stays in the running state meanwhile.
		ls.mu.Unlock()
		report(*stored)
		ls.mu.Lock()
	}
	if failed && ls.window > 0 && !l.joined {
		ls.failed++
	}
	if o.Result != nil {
		needsReload := ls.record(o)
		return needsReload || !wasUnrestricted || !ls.flow.Unrestricted()
	}

	// There is no outcome to store. The event is requeued as if it had not been attempted.
	ls.freeSlot(o.Row)
	ls.requeue(o.Row)
	return true
}

// record frees a row's slot and passes its outcome to the settler, unless a shutdown interrupted
// the handler. It reports whether the lane needs a reload.
func (ls *Lanes) record(o Outcome) (reload bool) {
	if o.Result.Kind != dispatch.Untouched {
		ls.submit(o)
		return ls.finish(o.Row, o.Result.Kind == dispatch.Retry)
	}
	ls.finish(o.Row, false)
	ls.abandon(o.Row)
	return false
}

// take starts the head of the next ready lane and returns it, or returns nil if none can start.
func (ls *Lanes) take(alsoRetries bool) *Row {
	for {
		list := ls.chooseList(alsoRetries)
		if list == nil {
			return nil
		}
		l := list.pop()
		l.ready = false
		r := l.queue[0]
		if list != ls.listFor(r) { // the head has changed since the lane was listed
			ls.reconcile(l)
			continue
		}
		if list != &ls.retries {
			ls.replaysNext = list == &ls.fresh
		}
		ls.start(l)
		return r
	}
}

// chooseList returns the ready list to serve next, or nil if none can be served. [Lanes.Next]
// describes the policy.
func (ls *Lanes) chooseList(alsoRetries bool) *readyList {
	untried := &ls.fresh
	if !ls.replays.empty() && (ls.replaysNext || ls.fresh.empty()) {
		untried = &ls.replays
	}
	retryMayRun := alsoRetries && !ls.retries.empty() && ls.slotsFor(&ls.retries) > 0
	untriedMayRun := !untried.empty() && ls.slotsFor(untried) > 0
	switch {
	case !untriedMayRun && !retryMayRun:
		return nil
	case !retryMayRun:
		return untried
	case !untriedMayRun:
		return &ls.retries
	}
	ls.turn++
	fewRetries := ls.retrying < ls.slots()/4
	if ls.turn%4 == 0 || (fewRetries && ls.turn%2 == 0) {
		return &ls.retries
	}
	return untried
}

// start dequeues the head of a lane and makes it the lane's current event.
func (ls *Lanes) start(l *lane) {
	r := l.queue[0]
	l.queue[0] = nil // lets the garbage collector free the row once it is settled
	l.queue = l.queue[1:]
	if len(l.queue) == 0 {
		l.queue = l.inline[:0]
	}
	ls.countQueued(-1, r)

	l.current = r
	isSuspect := ls.suspects.take(r)
	r.Suspect = r.Suspect || isSuspect
	if l.joined {
		ls.joined++
	} else {
		ls.takeSlot(l)
	}
	ls.reconcile(l)
}

// takeSlot gives the current event of a lane its own slot.
func (ls *Lanes) takeSlot(l *lane) {
	ls.running++
	if l.current.State == Due {
		ls.retrying++
	}
	ls.charge(l.current, -1)
	if ls.limits.OpenWindow != nil {
		l.began = ls.limits.Now()
		l.place = ls.running
	}
}

// freeSlot frees the handler slot of a row's lane, and returns the lane.
func (ls *Lanes) freeSlot(r *Row) *lane {
	l := r.lane
	if l.joined {
		ls.joined--
	} else {
		ls.running--
		if l.current.State == Due {
			ls.retrying--
		}
		ls.charge(l.current, 1)
		if ls.window > 0 {
			ls.ended.Add(ls.limits.Now().Sub(l.began), l.place)
		}
	}
	l.current = nil
	l.joined = false
	l.isProbe = false // a lane that joins a batch does not set this anew
	return l
}

// finish frees a row's slot, and reports whether its lane needs a reload. With head-of-line
// blocking, a failed or retried row holds its lane until the row is settled.
func (ls *Lanes) finish(r *Row, failed bool) (reload bool) {
	l := ls.freeSlot(r)
	if ls.limits.BlockOnFailure && (failed || r.State == Due) {
		l.held = r
		ls.deferTail(l, 0)
	}
	ls.reconcile(l)
	return l.needsReload
}

// requeue returns started rows of one lane to its queue, unless their partition is moving to
// another worker.
func (ls *Lanes) requeue(rows ...*Row) {
	l := rows[0].lane
	if ls.partitions.Has(l.partition) {
		ls.putBack(l, rows...)
		return
	}
	for _, r := range rows {
		ls.drop(r)
	}
	ls.reconcile(l)
}

// putBack requeues rows that had been started. It sorts the queue, because an event with a lower id
// may have arrived in the meantime. If an operator has erased any aggregate since the rows were
// fetched, they may no longer exist, so they are reloaded instead.
func (ls *Lanes) putBack(l *lane, rows ...*Row) {
	l.queue = slices.Insert(l.queue, 0, rows...)
	slices.SortFunc(l.queue, func(a, b *Row) int { return cmp.Compare(a.ID, b.ID) })
	ls.countQueued(1, rows...)
	if rows[0].stale {
		ls.deferTail(l, 0)
	}
	ls.reconcile(l)
}

// abandon forgets a row that will never be settled, because a shutdown interrupted its handler.
func (ls *Lanes) abandon(r *Row) {
	ls.forget(r)
	if r.lane.held == r {
		r.lane.held = nil
	}
	ls.reconcile(r.lane)
}
