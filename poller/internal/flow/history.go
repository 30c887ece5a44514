package flow

import "time"

// history distinguishes bad events from a bad receiver. An event that keeps failing while others
// succeed is a suspect. Its failures are no evidence about the receiver, so they neither open the
// circuit breaker nor slow the subscriber.
//
// The history records only failures that the receiver may have caused. It is not persisted.
type history struct {
	lastSuccess Call // latest call that delivered an event
	events      map[int64]*record
	kinds       map[Kind]failingKind
	overflowed  bool // whether events was ever cleared because it reached maxTracked
}

// maxFlaps is the number of recoveries after which an event that still fails becomes a suspect. A
// receiver that goes down again right after one success makes a good event look bad, but that
// rarely happens twice.
const maxFlaps = 2

// record summarises the failures of one event. It is deleted when the event is delivered or dead.
type record struct {
	failures   int  // number of failures since the receiver last recovered
	call       Call // latest failed call
	recoveries int  // the breaker's count of recoveries at that failure
	flaps      int  // times that the event failed again after a recovery
	suspect    bool
	// inherited is true if the event was already a retry when this record was created.
	inherited bool

	refused bool // whether any of the failures asked for fewer calls
	waits   int  // number of refusals for which only the event's aggregate was delayed

	// paceLost is the amount by which the event's refusals have lowered the adaptive rate limit, in
	// calls per second.
	paceLost float64

	// notBefore is the original due time of a retry that was made due early: see [Recall]. No
	// attempt counts before it.
	notBefore time.Time
}

// failingKind holds the first and the latest failed call of a kind since that kind last succeeded.
type failingKind struct{ first, latest Call }

// recordSuccess records a delivery. It removes and returns the event's record, which is nil if the
// event had not failed.
func (h *history) recordSuccess(call Call, e Event) *record {
	h.lastSuccess = max(h.lastSuccess, call)
	if len(h.events)+len(h.kinds) == 0 {
		return nil
	}
	r := h.events[e.ID]
	delete(h.events, e.ID)
	delete(h.kinds, e.Kind)
	return r
}

// recordFailure records a failure and returns the event's record. recoveries is the number of
// outages that have ended. mayFlap is true if the failure is typical of a restarting receiver.
func (h *history) recordFailure(call Call, e Event, recoveries int, mayFlap bool) *record {
	r := h.recordOf(e, recoveries)
	if h.overtaken(r) {
		if mayFlap && r.recoveries != recoveries {
			r.flaps++
			r.suspect = r.suspect || r.flaps >= maxFlaps
		} else {
			r.suspect = true
		}
	}
	if r.recoveries != recoveries {
		r.failures = 0
	}
	r.failures++
	r.call = call
	r.recoveries = recoveries

	kind, failing := h.kinds[e.Kind]
	if !failing {
		kind.first = max(call, h.lastSuccess) // calls can finish out of order
	}
	kind.latest = call
	if h.kinds == nil || len(h.kinds) >= maxTracked {
		h.kinds = make(map[Kind]failingKind)
	}
	h.kinds[e.Kind] = kind
	return r
}

// recordOf returns the event's record, and creates it if necessary.
func (h *history) recordOf(e Event, recoveries int) *record {
	if r, known := h.events[e.ID]; known {
		return r
	}
	if h.events == nil || len(h.events) >= maxTracked {
		h.overflowed = h.events != nil
		h.events = make(map[int64]*record)
	}
	r := &record{recoveries: recoveries, inherited: e.Retry}
	// The event's record may have been evicted. With more than maxTracked bad events, every failure
	// would then look like a first one, and no attempt would ever count.
	if h.overflowed && e.Retry {
		r.failures = 1
	}
	h.events[e.ID] = r
	return r
}

// suspectIfInherited makes an event a suspect if the receiver has accepted other events, and the
// event had already failed under an earlier worker or for another reason. Without this, short-lived
// workers, such as those run by cron, would never identify a bad event.
//
// After an outage, being a retry does not prove an earlier failure: [Control.Park] may have evicted
// the event as a retry without any call. So the event is then spared if its failure is typical of a
// restarting receiver (mayFlap).
func (h *history) suspectIfInherited(r *record, mayFlap bool) {
	if r.inherited && h.lastSuccess > 0 && (r.recoveries == 0 || !mayFlap) {
		r.suspect = true
	}
}

// overtaken reports whether a call that started after r's latest failed call has succeeded.
func (h *history) overtaken(r *record) bool {
	return r != nil && r.call > 0 && h.lastSuccess > r.call
}

// awaitsRetest reports whether the event was refused, and another refusal would make it a suspect.
func (h *history) awaitsRetest(id int64) bool {
	r := h.events[id]
	return h.overtaken(r) && r.refused && r.waits < conclusiveWaits
}

// isSuspectKind reports whether events of kind k have only failed while another kind succeeded.
// Receivers route by kind, so the likely cause is a single destination and not the whole receiver.
func (h *history) isSuspectKind(k Kind) bool {
	kind, failing := h.kinds[k]
	return failing && h.lastSuccess > kind.first
}

// maxTracked limits the size of each map. A full map is cleared, which only costs some extra calls.
const maxTracked = 1 << 15
