package flow

import "time"

// history distinguishes bad events from a bad receiver. An event that keeps failing while others
// succeed is a suspect. Its failures are no evidence about the receiver, so they neither open the
// circuit breaker nor slow the subscriber.
//
// The history records only failures that the receiver may have caused. It is not persisted.
type history struct {
	lastSuccess  Call // latest call that delivered an event
	lastRecovery Call // latest call that delivered an event that had failed
	events       map[int64]*record
	kinds        map[Kind]failingKind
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

	// The fields above cover ambiguous failures, and these cover refusals.
	refusals    int
	refusedCall Call          // latest refused call
	overtakes   int           // times that a later call succeeded between two refusals
	refusal     refusal       // form of the latest refusal
	backoff     time.Duration // latest delay

	// notBefore is the original due time of a retry that was made due early: see [Recall]. No
	// attempt counts before it.
	notBefore time.Time
}

// refusal is the form of a refusal. Refusals of different forms have different causes.
type refusal struct {
	throttle *throttle // the one for the refusal's status
	pauses   bool
}

// failingKind holds the first and the latest failed call of a kind since that kind last succeeded.
type failingKind struct{ first, latest Call }

// recordSuccess records a delivery. It removes and returns the event's record, which is nil if the
// event had not failed.
func (h *history) recordSuccess(call Call, e Event) *record {
	h.lastSuccess = max(h.lastSuccess, call)
	r := h.events[e.ID]
	if e.Retry || r != nil {
		h.lastRecovery = call
	}
	delete(h.events, e.ID)
	delete(h.kinds, e.Kind)
	return r
}

// recordFailure records a failure and returns the event's record. recoveries is the number of
// outages that have ended.
func (h *history) recordFailure(call Call, e Event, recoveries int) *record {
	r := h.recordOf(e)
	if r.recoveries == recoveries {
		r.suspect = r.suspect || h.overtaken(r.call)
	} else {
		r.failures = 0
		// The outage was real if an event that had failed has succeeded since.
		if h.overtaken(r.call) && h.lastRecovery < r.call {
			r.flaps++
		}
	}
	// Short-lived workers, such as those run by cron, must rely on an earlier worker's failure to
	// identify a bad event. After an outage, a retry may stem from [Control.Park] instead.
	inherited := r.inherited && h.lastSuccess > 0 && recoveries == 0
	r.suspect = r.suspect || inherited || r.flaps >= maxFlaps
	r.failures++
	r.call = call
	r.recoveries = recoveries
	h.recordKind(call, e)
	return r
}

// recordRefusal records a refusal and returns the event's record.
func (h *history) recordRefusal(call Call, e Event, form refusal) *record {
	r := h.recordOf(e)
	if h.overtaken(r.refusedCall) {
		r.overtakes++
	}
	if form != r.refusal {
		r.overtakes = 0
	}
	r.refusal = form
	r.refusals++
	r.refusedCall = call
	h.recordKind(call, e)
	return r
}

func (h *history) recordKind(call Call, e Event) {
	kind, failing := h.kinds[e.Kind]
	if !failing {
		kind.first = max(call, h.lastSuccess) // calls can finish out of order
	}
	kind.latest = call
	if h.kinds == nil || len(h.kinds) >= maxTracked {
		h.kinds = make(map[Kind]failingKind)
	}
	h.kinds[e.Kind] = kind
}

// recordOf returns the event's record, and creates it if necessary.
func (h *history) recordOf(e Event) *record {
	if r, known := h.events[e.ID]; known {
		return r
	}
	if h.events == nil {
		h.events = make(map[int64]*record)
	}
	for id := range h.events { // in random order
		if len(h.events) < maxTracked {
			break
		}
		delete(h.events, id)
	}
	r := &record{inherited: e.Retry}
	h.events[e.ID] = r
	return r
}

// overtaken reports whether a call that started after the failed call has succeeded.
func (h *history) overtaken(failed Call) bool { return failed > 0 && h.lastSuccess > failed }

// awaitsRetest reports whether a refused event was overtaken, and its throttle wants a retest.
func (h *history) awaitsRetest(id int64) bool {
	r := h.events[id]
	return r != nil && h.overtaken(r.refusedCall) && r.refusal.throttle.retest
}

// isSuspectKind reports whether events of kind k have only failed while another kind succeeded.
// Receivers route by kind, so the likely cause is a single destination and not the whole receiver.
func (h *history) isSuspectKind(k Kind) bool {
	kind, failing := h.kinds[k]
	return failing && h.lastSuccess > kind.first
}

// maxTracked limits the size of each map. Forgetting an entry only costs some extra calls.
const maxTracked = 1 << 15
