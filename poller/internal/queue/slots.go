package queue

import (
	"cmp"
	"slices"

	"github.com/outbox/outbox/dispatch"
	"github.com/outbox/outbox/poller/internal/flow"
)

// How handlers take events and give them back.

// Startable returns how many handlers could be started now.
func (ls *Lanes) Startable() int {
	ls.mu.Lock()
	defer ls.mu.Unlock()
	if ls.stopped() {
		return 0
	}
	fresh := min(ls.fresh.len(), ls.slotsFor(&ls.fresh))
	retries := min(ls.retries.len(), ls.slotsFor(&ls.retries))
	if ls.flow.Open() {
		return min(ls.limits.Concurrency-ls.running, fresh+retries)
	}
	switch permit, _ := ls.flow.Permit(ls.now()); permit { // a permit is for one call
	case flow.None:
		return 0
	case flow.Untried:
		return min(1, fresh)
	case flow.Newest:
		if ls.newestToBypass() < 0 {
			return 0
		}
		return 1
	default:
		return min(1, fresh+retries)
	}
}

// stopped reports whether no handler may start, whatever the state of the receiver.
func (ls *Lanes) stopped() bool {
	return ls.paused || ls.limits.Unsettled > 0 && ls.unsettled >= ls.limits.Unsettled
}

// submit gives the outcome of a handler to the settler.
func (ls *Lanes) submit(o Outcome) {
	if o.WritesRow() {
		o.Row.costly = true
		ls.unsettled++
	}
	ls.toSettler(o)
}

// slotsFor returns how many more handlers may serve a ready list.
func (ls *Lanes) slotsFor(list *readyList) int {
	free := ls.limits.Concurrency - ls.running
	switch {
	case list == &ls.retries:
		return min(free, max(1, ls.limits.Concurrency/2)-ls.retrying)
	case ls.limits.Batches > 0:
		return min(free, ls.limits.Batches-(ls.running-ls.retrying))
	default:
		return free
	}
}

// Next hands out the head of a ready lane for handling, or nil. Retries take at most half the
// slots. Where new events wait too, they are every second pick while they have less than a quarter
// of the slots, and every fourth from then on, so that neither starves the other.
func (ls *Lanes) Next() *Row {
	ls.mu.Lock()
	defer ls.mu.Unlock()
	if ls.stopped() {
		return nil
	}
	now := ls.now()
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
		r.Paced = !ls.flow.Open()
		r.lane.call = ls.flow.Start(permit, now)
		r.lane.probes = permit == flow.Probe
	}
	return r
}

// Pause lets nothing start until the subscriber is resumed.
func (ls *Lanes) Pause(paused bool) {
	ls.mu.Lock()
	defer ls.mu.Unlock()
	if ls.paused && !paused {
		ls.flow.Resume()
	}
	ls.paused = paused
}

// End takes back a row whose handling has ended, and gives its outcome to the settler. It does both
// at once, so that the settler gets the outcomes of a lane in their order. It returns whether the
// fetch loop has something new to do.
func (ls *Lanes) End(o Outcome) (reload bool) { return ls.EndAndReport(o, nil) }

// EndAndReport is [Lanes.End]. Before the settler gets a failure, report learns what is stored for
// it. An event that goes back to its queue is reported as a retry without a delay. report may be
// nil.
func (ls *Lanes) EndAndReport(o Outcome, report func(stored dispatch.Outcome)) (reload bool) {
	ls.mu.Lock()
	defer ls.mu.Unlock()
	l := o.Row.lane
	wasOpen := ls.flow.Open()
	now := ls.now()
	result := o.Result
	failed := result.Kind != dispatch.Delivered
	if wasOpen && failed {
		now = ls.limits.Now()
	}
	if l.probes {
		defer ls.park(now)
	}
	o.Result = ls.flow.Ended(l.call, o.Row.facts(), result, now)
	if failed && report != nil {
		stored := o.Result
		if stored == nil {
			stored = flow.Requeued(result)
		}
		ls.mu.Unlock() // a log can block. The lane still counts as running
		report(*stored)
		ls.mu.Lock()
	}
	if o.Result != nil {
		return ls.record(o) || !wasOpen || !ls.flow.Open()
	}
	ls.vacate(o.Row)
	if ls.mine.Has(l.partition) {
		ls.putBack(l, o.Row)
	} else { // another worker will have it
		ls.drop(o.Row)
		ls.arrange(l)
	}
	return true
}

// record frees a row's slot, and gives its outcome to the settler.
func (ls *Lanes) record(o Outcome) (reload bool) {
	if o.Result.Kind != dispatch.Untouched {
		ls.submit(o)
		return ls.takeBack(o.Row, o.Result.Kind == dispatch.Retry)
	}
	ls.takeBack(o.Row, false)
	ls.abandon(o.Row)
	return false
}

func (ls *Lanes) take(alsoRetries bool) *Row {
	for {
		list := ls.choose(alsoRetries)
		if list == nil {
			return nil
		}
		l := list.pop()
		l.ready = false
		r := l.queue[0]
		if list != ls.listFor(r) { // its head is another one than when it was put there
			ls.arrange(l)
			continue
		}
		ls.start(l)
		return r
	}
}

// choose returns the list that the next free slot serves, nil if none can be.
func (ls *Lanes) choose(alsoRetries bool) *readyList {
	retryMayRun := alsoRetries && !ls.retries.empty() && ls.slotsFor(&ls.retries) > 0
	freshMayRun := !ls.fresh.empty() && ls.slotsFor(&ls.fresh) > 0
	switch {
	case !freshMayRun && !retryMayRun:
		return nil
	case !retryMayRun:
		return &ls.fresh
	case !freshMayRun:
		return &ls.retries
	}
	ls.turn++
	if few := ls.retrying < ls.limits.Concurrency/4; ls.turn%4 == 0 || (few && ls.turn%2 == 0) {
		return &ls.retries
	}
	return &ls.fresh
}

// start takes the head of a lane out of its queue, to be handled.
func (ls *Lanes) start(l *lane) {
	r := l.queue[0]
	l.queue[0] = nil
	l.queue = l.queue[1:]
	if len(l.queue) == 0 {
		l.queue = l.single[:0]
	}
	ls.count(-1, r)
	l.current = r
	r.Suspect = ls.suspects.take(r) || r.Suspect
	if l.joined {
		ls.joined++
	} else {
		ls.running++
		if r.State == Due {
			ls.retrying++
		}
	}
	ls.arrange(l)
}

// vacate frees the handler slot of a row's lane, and returns the lane.
func (ls *Lanes) vacate(r *Row) *lane {
	l := r.lane
	switch {
	case l.joined:
		ls.joined--
	case l.current.State == Due:
		ls.running--
		ls.retrying--
	default:
		ls.running--
	}
	l.current = nil
	l.joined = false
	l.probes = false
	return l
}

func (ls *Lanes) takeBack(r *Row, failed bool) (reload bool) {
	l := ls.vacate(r)
	if ls.limits.HoldBack && (failed || r.State == Due) {
		l.held = r
		ls.dropFrom(l, 0)
	}
	ls.arrange(l)
	return l.reload
}

// putBack queues rows again that were handed out. An earlier event may have come meanwhile.
func (ls *Lanes) putBack(l *lane, rows ...*Row) {
	l.queue = slices.Insert(l.queue, 0, rows...)
	slices.SortFunc(l.queue, func(a, b *Row) int { return cmp.Compare(a.ID, b.ID) })
	ls.count(1, rows...)
	if rows[0].stale {
		ls.dropFrom(l, 0)
	}
	ls.arrange(l)
}

// abandon ends the flight of a row that will not be settled: shutdown cut its handler off.
func (ls *Lanes) abandon(r *Row) {
	ls.forget(r)
	if r.lane.held == r {
		r.lane.held = nil
	}
	ls.arrange(r.lane)
}
