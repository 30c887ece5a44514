// Package flow decides when a subscriber may call its receiver, and what a failure costs. It has no
// clock and no I/O.
//
// Each failure has a scope, and only that scope waits:
//
//	this event        the outcome is recorded as it is: the retry ladder, or a dead letter
//	this destination  the outcome is recorded as it is: a retry that does not count
//	slow down         calls are spaced out, and no attempt counts (throttle.go)
//	away              single events probe the receiver, and no attempt counts (outage.go)
//
// Invariants:
//
//  1. No call starts during a pause that the receiver has asked for, or beyond the configured rate.
//  2. After an attempt that counts, no other of that event counts until its whole delay is over.
//  3. While no call is under way, a call may start or has a time at which it may.
package flow

import (
	"iter"
	"math"
	"time"

	"golang.org/x/time/rate"

	"github.com/outbox/outbox/dispatch"
)

// Event has the facts about an event that decisions need.
type Event struct {
	ID        int64
	Aggregate [16]byte
	Kind      Kind
	Failures  int32 // attempts that have counted
	Retry     bool  // a failure of it is recorded, whether that counted or not
	Others    int   // aggregates whose events are ready or being handled
}

// Kind is what receivers route by. So a destination that fails shows as a kind that fails.
type Kind struct{ AggregateType, Type string }

// Call numbers the calls of a subscriber, from 1. The events of a batch have the same.
type Call uint64

// Permit says which call may start.
type Permit int

// The permits of [Control.Permit].
const (
	None    Permit = iota
	Any            // that of any event
	Probe          // that of the event which [Control.Pick] chooses
	Untried        // that of an event which is no retry
)

// Control decides for one subscriber. The zero value has no configured rate. It is not safe for
// concurrent use.
type Control struct {
	limit    *rate.Limiter // of events, as configured; nil: none
	throttle throttle
	outage   outage
	calls    Call          // the latest
	failedAt map[Kind]Call // the latest call in which the receiver did not take an event of a kind
	probes   int
}

// New returns a control that lets so many events a second pass at most; 0: any number.
func New(perSecond float64) Control {
	if perSecond <= 0 {
		return Control{}
	}
	return Control{limit: rate.NewLimiter(rate.Limit(perSecond), burst(perSecond))}
}

// Open reports whether every call may start at any time. Then Permit, Start, Join and the Ended of
// a success ignore their time, and the caller can save reading the clock.
func (c *Control) Open() bool { return c.limit == nil && c.throttle.pace == nil && !c.outage.away }

// Permit returns which call may start now. If waiting permits more, later says until when.
func (c *Control) Permit(now time.Time) (p Permit, later time.Time) {
	if c.Open() {
		return Any, later
	}
	if wait := max(untilToken(c.limit, now), c.throttle.wait(now)); wait > 0 {
		return None, now.Add(wait)
	}
	if c.outage.away {
		return c.outage.permit(now)
	}
	if c.throttle.refusals > 0 && now.Sub(c.throttle.refusedSince) > stuckAfter {
		return Probe, later
	}
	return Any, later
}

// Pick chooses the event of a probe, and returns its index, or -1 if there is none. waiting has the
// events in the order in which they began to wait. The kind that failed longest ago goes first.
// Within that kind, the newest event takes turns with the first untried one and the first retry.
func (c *Control) Pick(waiting iter.Seq2[int, Event]) int {
	index, best := -1, Event{}
	for i, e := range waiting {
		if index < 0 || c.probesBefore(e, best) {
			index, best = i, e
		}
	}
	return index
}

func (c *Control) probesBefore(a, b Event) bool {
	switch x, y := c.failedAt[a.Kind], c.failedAt[b.Kind]; {
	case x != y:
		return x < y
	case a.Retry != b.Retry:
		return a.Retry == (c.probes%4 == 3)
	default:
		return c.probes%2 == 0 && a.ID > b.ID && c.throttle.repeats[a.ID] == 0
	}
}

// Start takes in that a permitted call starts.
func (c *Control) Start(p Permit, now time.Time) Call {
	c.calls++
	takeToken(c.limit, now)
	takeToken(c.throttle.pace, now)
	if p == Probe {
		c.probes++
		if c.outage.away {
			c.outage.probe = c.calls
		}
	}
	return c.calls
}

// Join reports whether one more event may join a call that is starting, and counts it if so.
func (c *Control) Join(now time.Time) bool { return !c.outage.away && takeToken(c.limit, now) }

// Ended takes in the outcome of an event, and returns the outcome to record. nil means that the
// event goes back to its queue, as if it had not been tried. o is not changed.
func (c *Control) Ended(call Call, e Event, o *dispatch.Outcome, now time.Time) *dispatch.Outcome {
	switch {
	case o.Kind == dispatch.Untouched || o.Passed || o.Kind == dispatch.Dead && o.Surely: // the receiver had no say
		if c.outage.probe == call {
			c.outage.probe = 0
		}
		return o
	case o.Unavailable:
		remember(&c.failedAt, e.Kind, call)
		return c.outage.failed(call, c.calls, e, o, now)
	}
	c.outage.answered(call, c.calls, e, o)
	if o.Scope == dispatch.ScopeRate {
		remember(&c.failedAt, e.Kind, call)
		return c.throttle.refused(call, c.calls, e, o, now)
	}
	c.throttle.passed(call, e, now)
	return c.outage.keepDelay(e, o, now)
}

// Resume forgets that the receiver has asked for a pause or for fewer calls: an operator says so.
func (c *Control) Resume() { c.throttle = throttle{} }

// Status is the state of a receiver, for operators.
type Status struct {
	AwaySince time.Time // since when it takes nothing; zero: it takes events
	Throttled bool      // it has asked for fewer calls lately
	Reason    string    // its latest error, if it is away or throttled
	Returns   int       // how often it has come back from an outage
}

// Status returns the state of the receiver.
func (c *Control) Status() Status {
	s := Status{AwaySince: c.throttle.closedSince, Throttled: c.throttle.pace != nil, Reason: c.throttle.reason, Returns: c.outage.returns}
	if c.outage.away {
		s.AwaySince, s.Reason = c.outage.since, c.outage.reason
	}
	return s
}

// freeRetry returns the outcome of an attempt that does not count.
func freeRetry(reason string, delay time.Duration, now time.Time) *dispatch.Outcome {
	return &dispatch.Outcome{Kind: dispatch.Retry, Free: true, Error: reason, Delay: delay, Ended: now}
}

// burst is the allowance of 10 ms, since a timer cannot wake the caller for each of many calls.
func burst(perSecond float64) int { return int(min(math.Ceil(perSecond/100), math.MaxInt32)) }

func untilToken(l *rate.Limiter, now time.Time) time.Duration {
	if l == nil {
		return 0
	}
	return time.Duration(math.Ceil(max(0, 1-l.TokensAt(now)) / float64(l.Limit()) * float64(time.Second)))
}

func takeToken(l *rate.Limiter, now time.Time) bool { return l == nil || l.AllowN(now, 1) }

// remembered bounds each map of this package. To forget costs only some more calls.
const remembered = 1 << 15

func remember[K comparable, V any](m *map[K]V, key K, value V) {
	if *m == nil || len(*m) >= remembered {
		*m = make(map[K]V)
	}
	(*m)[key] = value
}
