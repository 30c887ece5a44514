package queue

import (
	"cmp"
	"slices"

	"github.com/outbox/outbox/dispatch"
)

// How handlers take events and give them back.

// Startable returns how many handlers could be started now.
func (ls *Lanes) Startable() int {
	ls.mu.Lock()
	defer ls.mu.Unlock()
	if ls.paused {
		return 0
	}
	if ls.receiver.away {
		if ls.fresh.len()+ls.retries.len() > 0 && ls.receiver.takes(ls.limits.Now()) {
			return 1
		}
		return 0
	}
	fresh, retries := ls.fresh.len(), min(ls.retries.len(), max(1, ls.limits.Concurrency/2)-ls.retrying)
	if ls.limits.Batches > 0 {
		fresh = min(fresh, ls.limits.Batches-(ls.running-ls.retrying))
	}
	return min(ls.limits.Concurrency-ls.running, max(0, fresh)+max(0, retries))
}

// Next hands out the head of a ready lane for handling, or nil. Retries take at most half the
// slots. Where new events wait too, they are every second pick while they have less than a quarter
// of the slots, and every fourth from then on, so that neither starves the other.
func (ls *Lanes) Next() *Row {
	ls.mu.Lock()
	defer ls.mu.Unlock()
	if ls.paused {
		return nil
	}
	if !ls.receiver.away {
		return ls.take()
	}
	if !ls.receiver.takes(ls.limits.Now()) {
		return nil
	}
	if ls.receiver.probe = ls.take(); ls.receiver.probe == nil {
		ls.receiver.probeAt = ls.limits.Now().Add(firstProbe) // retries have taken their slots
	}
	return ls.receiver.probe
}

// Pause lets nothing start until the subscriber is resumed.
func (ls *Lanes) Pause(paused bool) {
	ls.mu.Lock()
	defer ls.mu.Unlock()
	ls.paused = paused
}

// End takes back a row whose handling has ended, and gives its outcome to the settler. It does both
// at once, so that the settler gets the outcomes of a lane in their order. It returns whether the
// fetch loop has something new to do.
func (ls *Lanes) End(o Outcome) (reload bool) {
	ls.mu.Lock()
	defer ls.mu.Unlock()
	if ls.spares(o) {
		return true // the next probe has a time
	}
	if o.Result.Kind != dispatch.Untouched {
		ls.toSettler(o)
		return ls.takeBack(o.Row, o.Result.Kind == dispatch.Retry)
	}
	ls.takeBack(o.Row, false)
	ls.abandon(o.Row)
	return false
}

func (ls *Lanes) take() *Row {
	if ls.running >= ls.limits.Concurrency {
		return nil
	}
	for {
		list := ls.choose()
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
func (ls *Lanes) choose() *readyList {
	retryMayRun := !ls.retries.empty() && ls.retrying < max(1, ls.limits.Concurrency/2)
	freshMayRun := !ls.fresh.empty() && (ls.limits.Batches == 0 || ls.running-ls.retrying < ls.limits.Batches)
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
	if l.queue = l.queue[1:]; len(l.queue) == 0 {
		l.queue = l.single[:0]
	}
	ls.count(-1, r)
	l.current = r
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
	l.current, l.joined = nil, false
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
