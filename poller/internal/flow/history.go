package flow

import "time"

// flaps is how many outages an event may fail in before the event becomes a suspect. A receiver
// that goes down again right after one success looks like a bad event, but does so rarely.
const flaps = 2

// history answers the question behind every decision of this package: does an event keep failing
// while others pass? Such an event is a suspect. Its failures say nothing about the receiver, so
// they neither open the circuit breaker nor slow the subscriber.
//
// The history has only the failures that the receiver may have caused, and lives in memory.
type history struct {
	passed     Call // the latest call in which the receiver took an event
	events     map[int64]*record
	kinds      map[Kind]failingKind
	overflowed bool // events has been cleared for lack of room
}

// record has the failures of one event. It ends when the event is delivered or dead.
type record struct {
	failures int  // since the latest outage
	call     Call // of the latest failure
	returns  int  // how many outages had ended by then
	outages  int  // that have ended between two of its failures
	suspect  bool
	// inherited says that the event had failed before its first failure in this record.
	inherited bool

	refused bool // a failure asked for fewer calls
	waits   int  // how often it has waited alone after such a refusal

	cost float64 // by how many calls a second its refusals have lowered the pace

	// notBefore is the end of the retry delay from which the event was recalled.
	notBefore time.Time
}

// failingKind has the first and the latest failed call since the last success of a kind.
type failingKind struct{ first, latest Call }

// delivered records a success, and returns the event's record, or nil if it has not failed.
func (h *history) delivered(call Call, e Event) *record {
	h.passed = max(h.passed, call)
	if len(h.events)+len(h.kinds) == 0 {
		return nil
	}
	r := h.events[e.ID]
	delete(h.events, e.ID)
	delete(h.kinds, e.Kind)
	return r
}

// failed records a failure, and returns the event's record. returns is the number of outages that
// have ended. mayFlap says that this failure is typical of a receiver that restarts.
func (h *history) failed(call Call, e Event, returns int, mayFlap bool) *record {
	r := h.recordOf(e, returns)
	if h.overtaken(r) {
		if mayFlap && r.returns != returns {
			r.outages++
			r.suspect = r.suspect || r.outages >= flaps
		} else {
			r.suspect = true
		}
	}
	if r.returns != returns {
		r.failures = 0
	}
	r.failures++
	r.call = call
	r.returns = returns

	kind, failing := h.kinds[e.Kind]
	if !failing {
		kind.first = max(call, h.passed) // calls end in any order
	}
	kind.latest = call
	if h.kinds == nil || len(h.kinds) >= remembered {
		h.kinds = make(map[Kind]failingKind)
	}
	h.kinds[e.Kind] = kind
	return r
}

func (h *history) recordOf(e Event, returns int) *record {
	if r, known := h.events[e.ID]; known {
		return r
	}
	if h.events == nil || len(h.events) >= remembered {
		h.overflowed = h.events != nil
		h.events = make(map[int64]*record)
	}
	r := &record{returns: returns, inherited: e.Retry}
	if h.overflowed && e.Retry { // else each of very many bad events would always fail "first"
		r.failures = 1
	}
	h.events[e.ID] = r
	return r
}

// inherit makes an event a suspect that failed under an earlier worker, or for another reason, if
// the receiver has taken events. Each drain is a new worker, and would else never find a bad event.
// After an outage, a retry may have been parked without a call.
func (h *history) inherit(r *record, mayFlap bool) {
	if r.inherited && h.passed > 0 && (r.returns == 0 || !mayFlap) {
		r.suspect = true
	}
}

// overtaken reports whether the receiver has taken an event that was sent after r's latest failure.
func (h *history) overtaken(r *record) bool { return r != nil && r.call > 0 && h.passed > r.call }

// awaitsRetest reports whether another refusal would make a refused event a suspect.
func (h *history) awaitsRetest(id int64) bool {
	r := h.events[id]
	return h.overtaken(r) && r.refused && r.waits < sureWaits
}

// suspectKind reports whether a kind has only failed since before another kind was taken.
// Receivers route by kind, so a single destination is the likely cause.
func (h *history) suspectKind(k Kind) bool {
	kind, failing := h.kinds[k]
	return failing && h.passed > kind.first
}

// remembered bounds each map of the history. To forget costs only some more calls.
const remembered = 1 << 15
