package queue

import (
	"sync/atomic"
	"time"
)

// Budget is the memory that the subscribers of a worker share. It covers the events in flight,
// except for the first event of each running call, and the blocked aggregates. A payload that
// several subscribers hold counts once. A subscriber may read more events if any of these rules
// gives it room:
//
//  1. Each subscriber has Minimum bytes outside the budget, and as many for replays and retries.
//  2. Any subscriber may read ahead while less than half of the budget is used.
//  3. The other half is for subscribers that make progress. Each may hold as many unhandled
//     events as it has handled in the last moment.
//  4. A subscriber may replace half of what it has handled. So its retries and new events get their
//     turns while its queue shrinks.
//  5. A subscriber may share another one's fetch while any of the budget is free. Otherwise those
//     of about the same speed would drift apart, and each would read the table by itself.
//
// If the budget runs low, subscribers that have slowed down give their room up: see [Set.Reclaim].
type Budget struct {
	Bytes, Minimum int

	used    atomic.Int64 // the bytes of events
	blocked atomic.Int64 // the number of entries in all blockedSets
}

func (b *Budget) free() int { return b.Bytes - int(b.used.Load()+blockedBytes*b.blocked.Load()) }

// account is one subscriber's use of the [Budget]. All numbers are bytes.
type account struct {
	charged  int  // the events that count, each with its whole payload
	settling int  // the part of charged that has an outcome
	handled  int  // recently handled events; halved every reclaimInterval
	credit   int  // see rule 4
	evicted  bool // rules 2 and 5 do not apply until the subscriber has no lanes left
	full     bool // the fetch loop has found no room, and sets no timer for that
}

// charge adds a row to the budget (sign 1), or removes it (sign -1).
func (ls *Lanes) charge(r *Row, sign int) {
	b := ls.limits.Budget
	if b == nil {
		return
	}
	shared := r.size()
	if r.decoded != nil && !r.Unwanted {
		holders := r.decoded.holders.Add(int32(sign))
		if holders > 1 || holders == 1 && sign < 0 {
			shared = RowOverhead
		}
	}
	a := &ls.account
	outsideBefore := min(a.charged, b.Minimum)
	a.charged += sign * r.size()
	b.used.Add(int64(sign*shared - min(a.charged, b.Minimum) + outsideBefore))
}

// passToSettler hands an outcome over. Its row counts until it is settled.
func (ls *Lanes) passToSettler(o Outcome) {
	o.Row.settling = true
	o.Row.MayBeStopped = o.Row.stale && !o.Row.Unwanted
	ls.account.settling += o.Row.size()
	ls.toSettler(o)
}

// recordHandled applies rules 3 and 4 to an event that has an outcome.
func (ls *Lanes) recordHandled(r *Row) {
	if b := ls.limits.Budget; b != nil {
		ls.account.handled += r.size()
		ls.account.credit = min(b.Minimum, ls.account.credit+r.size()/2)
	}
}

// room returns how many more bytes the budget allows. The exempt bytes do not count against the
// minimum.
func (ls *Lanes) room(exempt int) int {
	b := ls.limits.Budget
	a := &ls.account
	// The successors of the running events must not keep other aggregates from the free slots.
	if ls.starving() && ls.queued <= ls.running {
		exempt += ls.queuedBytes
	}
	free := b.free()
	unhandled := a.charged - a.settling
	room := max(b.Minimum-max(0, a.charged-exempt), min(free, b.Minimum+a.handled-unhandled), a.credit)
	a.evicted = a.evicted && len(ls.byKey) > 0
	if a.evicted {
		return room
	}
	return max(room, free-b.Bytes/2)
}

// fetchRoom returns the room for new events. It is 0 while a fetch would not be worth its cost.
func (ls *Lanes) fetchRoom() int {
	room := ls.room(ls.redeliveredBytes)
	if room < ls.limits.Budget.Minimum/2 && ls.readyCount() > 0 {
		return 0
	}
	return room
}

// makeRoom shortens the longest lanes if they keep other aggregates from the free slots. It reports
// whether a fetch fits into the budget.
func (ls *Lanes) makeRoom() bool {
	b := ls.limits.Budget
	if b == nil {
		return true
	}
	for ls.starving() && ls.queued > ls.running+ls.joined && ls.fetchRoom() < b.Minimum/2 {
		ls.deferLongestTail()
	}
	ls.account.full = ls.fetchRoom() <= 0
	return !ls.account.full
}

// madeRoom reports, once, that the start of a call has ended a lack of room.
func (ls *Lanes) madeRoom() bool {
	if !ls.account.full || ls.fetchRoom() <= 0 && !ls.starving() {
		return false
	}
	ls.account.full = false
	return true
}

// Room returns how many bytes of new events the subscriber may fetch for itself, and how many it
// may accept from a fetch that it shares. limited is false if there is no [Budget].
func (ls *Lanes) Room() (own, shared int, limited bool) {
	if ls.limits.Budget == nil {
		return 0, 0, false
	}
	ls.mu.Lock()
	defer ls.mu.Unlock()
	ls.makeRoom()
	return ls.room(ls.redeliveredBytes), ls.sharedRoom(), true
}

// sharedRoom applies rule 5.
func (ls *Lanes) sharedRoom() int {
	if ls.account.evicted {
		return ls.fetchRoom()
	}
	return max(ls.fetchRoom(), ls.limits.Budget.free())
}

// CanShare reports whether the subscriber has room for a fetch that another one makes.
func (ls *Lanes) CanShare() bool {
	ls.mu.Lock()
	defer ls.mu.Unlock()
	rows, bytes := ls.capacity()
	fitsBudget := ls.makeRoom() || ls.sharedRoom() > 0
	return rows > 0 && bytes > 0 && fitsBudget
}

const (
	// reclaimInterval is how often [Set.Reclaim] acts.
	reclaimInterval = 100 * time.Millisecond
	// stalledFactor makes a queue count as stalled if it has about two seconds of work.
	stalledFactor = 16
)

// Reclaim ages the subscribers' progress. If the budget is running low while a subscriber keeps up
// with its queue, those with stalled queues return their events to the database. Only the fetch
// loop may call it.
func (s *Set) Reclaim(now time.Time) {
	b := s.all[0].limits.Budget
	intervals := now.Sub(s.reclaimedAt) / reclaimInterval
	if b == nil || intervals < 1 {
		return
	}
	s.reclaimedAt = now
	var stalled []*Lanes
	needed := false
	for _, ls := range s.all {
		ls.mu.Lock()
		a := &ls.account
		if ls.queuedBytes > 2*b.Minimum+stalledFactor*a.handled {
			stalled = append(stalled, ls)
		} else {
			needed = needed || a.handled > 0
		}
		a.handled >>= intervals
		ls.mu.Unlock()
	}
	if !needed || b.free() > b.Bytes/4 {
		return
	}
	for _, ls := range stalled {
		ls.mu.Lock()
		ls.unload()
		ls.account.evicted = true
		ls.mu.Unlock()
	}
}
