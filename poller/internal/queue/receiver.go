package queue

import (
	"slices"
	"time"

	"github.com/outbox/outbox/poller/internal/flow"
)

// This file applies the decisions of package flow (circuit breaker and rate limits) to the lanes,
// the per-aggregate queues. The receiver is the system that a subscriber's handler calls, such as a
// webhook or a broker.

// Receiver returns the state of the subscriber's receiver.
func (ls *Lanes) Receiver() flow.Status {
	ls.mu.Lock()
	defer ls.mu.Unlock()
	return ls.flow.Status(ls.nowIfNeeded())
}

// StartAt returns the time at which flow control will allow the next waiting event to start. It
// returns the zero time if no timer is needed.
func (ls *Lanes) StartAt() (at time.Time) {
	ls.mu.Lock()
	defer ls.mu.Unlock()
	if !ls.stopped() && ls.readyCount() > 0 {
		_, at = ls.flow.Permit(ls.nowIfNeeded())
	}
	return at
}

// TakeRecalls removes and returns the events whose retries must be made due early: see
// [flow.Recall]. A recall is withheld while its event is in flight, because the failure may not be
// committed yet.
func (ls *Lanes) TakeRecalls() (ready []flow.Recall) {
	ls.mu.Lock()
	defer ls.mu.Unlock()
	ls.recalls = append(ls.recalls, ls.flow.TakeRecalls()...)
	withheld := ls.recalls[:0]
	for _, r := range ls.recalls {
		if ls.isInFlight(r.ID) {
			withheld = append(withheld, r)
		} else {
			ready = append(ready, r)
		}
	}
	ls.recalls = withheld
	return ready
}

// WantsRetries reports whether the fetch loop should load due retries. During a suspected partial
// outage, [Lanes.park] evicts events as retries to make room for new ones, and loading retries
// would undo that. So they are then loaded only if no retry is left to probe the receiver with.
func (ls *Lanes) WantsRetries() bool {
	ls.mu.Lock()
	defer ls.mu.Unlock()
	return !ls.flow.MayBePartialOutage() || (ls.retries.empty() && ls.reloads.len() == 0)
}

// nowIfNeeded returns the current time if flow control needs it, and the zero time otherwise. That
// saves reading the clock on the hot path.
func (ls *Lanes) nowIfNeeded() (now time.Time) {
	if !ls.flow.Unrestricted() {
		now = ls.limits.Now()
	}
	return now
}

func (r *Row) flowEvent() flow.Event {
	return flow.Event{
		ID:        r.ID,
		Aggregate: r.Aggregate.ID,
		Kind:      flow.Kind{AggregateType: r.Aggregate.Type, Type: r.EventType},
		Failures:  r.RetryCount,
		Retry:     r.State == Due,
	}
}

// takeProbe starts the event that flow control chooses to test the receiver with. The candidates
// are the heads of the ready lanes for which a slot is free. It returns nil if there is none.
func (ls *Lanes) takeProbe() *Row {
	lanes := ls.readyLanes()
	i := ls.flow.Pick(func(yield func(int, flow.Event) bool) {
		for i, l := range lanes {
			head := l.queue[0]
			if ls.slotsFor(ls.listFor(head)) <= 0 {
				continue
			}
			if !yield(i, head.flowEvent()) {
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

// bypassDepth is the maximum number of lanes that [Lanes.newestToBypass] examines in a list.
const bypassDepth = 256

// newestToBypass finds the newest lane whose head may bypass the adaptive rate limit. It prefers
// new events to replays, and returns a nil list if there is neither. Batch handlers never bypass
// the limit, because it restricts only the number of calls, not the number of events in a call.
func (ls *Lanes) newestToBypass() (list *readyList, index int) {
	if ls.limits.Batches > 0 || ls.slotsFor(&ls.fresh) <= 0 {
		return nil, 0
	}
	for _, list := range []*readyList{&ls.fresh, &ls.replays} {
		for i := len(list.lanes) - 1; i >= max(list.head, len(list.lanes)-bypassDepth); i-- {
			if ls.flow.MayBypass(list.lanes[i].queue[0].flowEvent()) {
				return list, i
			}
		}
	}
	return nil, 0
}

// takeNewest starts the event that [Lanes.newestToBypass] selects. It returns nil if there is none.
func (ls *Lanes) takeNewest() *Row {
	list, i := ls.newestToBypass()
	if list == nil {
		return nil
	}
	l := list.lanes[i]
	list.lanes = slices.Delete(list.lanes, i, i+1)
	l.ready = false
	ls.start(l)
	return l.current
}

// park frees memory for new events while the receiver fails the queued ones. Once the queues exceed
// three quarters of the memory limit, park stores the heads of ready lanes as retries, without
// calling the handler, until the queues are down to one quarter. If the [Budget] has no room, the
// limit is what the subscriber has queued.
//
// The events of batch handlers are never parked. Retries are delivered one by one, so they would be
// slow to drain.
func (ls *Lanes) park(now time.Time) {
	bytes := ls.limits.Bytes
	if ls.limits.Budget != nil && ls.fetchRoom() <= 0 {
		bytes = ls.queuedBytes
	}
	exceedsQuarters := func(quarters int) bool {
		return ls.queued > ls.limits.Rows/4*quarters || ls.queuedBytes > bytes/4*quarters
	}
	if !ls.flow.MayBePartialOutage() || ls.limits.Batches > 0 || !exceedsQuarters(3) {
		return
	}
	for _, l := range ls.readyLanes() {
		if !exceedsQuarters(1) || ls.stopped() {
			return
		}
		head := l.queue[0]
		if result := ls.flow.Park(head.flowEvent(), now); result != nil {
			ls.unlist(l)
			ls.start(l)
			ls.record(Outcome{Row: head, Result: result})
		}
	}
}
