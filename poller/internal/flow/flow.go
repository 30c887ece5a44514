// Package flow decides when a subscriber may call its receiver, and what a failure costs. It has no
// clock and no I/O.
//
// These five rules say whether an attempt counts. docs/handlers.md has them for users, and
// rules_test.go checks them.
//
//	the failure is                   the attempt counts     who waits
//	1 the event's own                yes                    its aggregate
//	2 a request to come back later   no                     its aggregate
//	3 a request for fewer calls      no                     all, or a suspect alone (throttle.go)
//	4 the receiver's                 no                     all (breaker.go)
//	5 the event's or the receiver's  if the event has failed before, unless the receiver is down
//
// A suspect is an event that keeps failing while others pass (history.go).
//
// Invariants:
//
//  1. No call starts during a pause of the subscriber, or beyond the configured rate.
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
	Newest         // that of the newest event which [Control.MayBypass] admits
)

// Control decides for one subscriber. The zero value has no configured rate. It is not safe for
// concurrent use.
type Control struct {
	limit    *rate.Limiter // of events, as configured; nil: none
	history  history
	throttle throttle
	bypass   bypass
	breaker  breaker
	calls    Call // the latest
	probes   int
	newest   int64 // the highest id that a probe for a new event has seen; 0: calls flow freely
	recalls  []Recall
}

// New returns a control that lets so many events a second pass at most; 0: any number.
func New(perSecond float64) Control {
	if perSecond <= 0 {
		return Control{}
	}
	return Control{limit: rate.NewLimiter(rate.Limit(perSecond), burst(perSecond))}
}

// Open reports whether every call may start at any time.
func (c *Control) Open() bool { return c.limit == nil && c.throttle.open() && !c.breaker.open }

// NeedsClock reports whether Permit, Start, Join and the Ended of a success use their time. If not,
// the caller can pass the zero time, and save reading the clock.
func (c *Control) NeedsClock() bool { return !c.Open() || c.throttle.perTenant }

// Permit returns which call may start now. If waiting permits more, later says until when.
func (c *Control) Permit(now time.Time) (p Permit, later time.Time) {
	if c.Open() {
		return Any, later
	}
	limited := untilToken(c.limit, now)
	wait := max(limited, c.throttle.wait(now))
	switch {
	case wait > 0 && c.bypasses():
		// The bypass keeps the configured rate and the receiver's pauses.
		ownWait := max(limited, c.throttle.until.Sub(now))
		if ownWait > 0 {
			return None, now.Add(ownWait)
		}
		return Newest, now.Add(wait)
	case wait > 0:
		return None, now.Add(wait)
	case c.breaker.open:
		return c.breaker.permit(now)
	case c.throttle.picks():
		return Probe, later
	default:
		return Any, later
	}
}

// bypasses reports whether a call may take the bypass.
func (c *Control) bypasses() bool {
	return c.throttle.allowsBypass() && !c.breaker.open && c.bypass.hasRoom()
}

// MayBypass reports whether an event may start by the permit [Newest].
func (c *Control) MayBypass(e Event) bool { return c.bypass.admits(e) }

// Pick chooses the event of a probe, and returns its index, or -1 if there is none. waiting has the
// events in the order in which they began to wait.
//
// A refused event goes first if its next answer can show whom the receiver throttles. Otherwise the
// probe is to pass, so the kind that failed longest ago goes first. Within that kind, the probes
// take turns: a new event, any untried one, a new event again, and the first retry.
func (c *Control) Pick(waiting iter.Seq2[int, Event]) int {
	retests := !c.breaker.open && c.throttle.retests(c.probes)
	index := -1
	best := Event{}
	newest := c.newest
	for i, e := range waiting {
		newest = max(newest, e.ID)
		if retests && c.history.awaitsRetest(e.ID) {
			return i
		}
		if index < 0 || c.probesBefore(e, best) {
			index = i
			best = e
		}
	}
	if c.probes%2 == 0 {
		c.newest = newest
	}
	return index
}

func (c *Control) probesBefore(a, b Event) bool {
	var failedA, failedB Call
	if a.Kind != b.Kind {
		failedA = c.history.kinds[a.Kind].latest
		failedB = c.history.kinds[b.Kind].latest
	}
	switch {
	case failedA != failedB:
		return failedA < failedB
	case a.Retry != b.Retry:
		return a.Retry == (c.probes%4 == 3)
	default:
		return c.rank(a) > c.rank(b)
	}
}

// rank orders events for the next probe. The choice looks random, because a fixed place in the
// queue can always hold a bad event.
func (c *Control) rank(e Event) int64 {
	if !e.Retry && c.history.events[e.ID] != nil { // it has gone back to its queue
		return math.MinInt64
	}
	mixed := (uint64(e.ID) + uint64(c.probes)<<32) * 0x9e3779b97f4a7c15
	mixed = (mixed ^ mixed>>32) * 0x9e3779b97f4a7c15
	chance := int64(mixed >> 40)
	wantsNew := c.probes%2 == 0
	switch {
	case wantsNew && c.newest > 0 && e.ID > c.newest: // any that has come since, before all others
		return math.MaxInt64 - chance
	case wantsNew:
		return e.ID
	case e.Retry:
		return 0 // the first one stays the best
	default:
		return chance
	}
}

// Start records that a permitted call starts.
func (c *Control) Start(p Permit, now time.Time) Call {
	c.calls++
	if c.Open() {
		c.newest = 0
	}
	takeToken(c.limit, now)
	if p == Newest {
		c.bypass.start(c.calls)
		return c.calls
	}
	takeToken(c.throttle.limiter, now)
	if p == Probe {
		c.probes++
		c.throttle.retest = false
		if c.breaker.open {
			c.breaker.probe = c.calls
		}
	}
	return c.calls
}

// Join reports whether one more event may join a call that is starting, and counts it if so.
func (c *Control) Join(now time.Time) bool { return !c.breaker.open && takeToken(c.limit, now) }

// Recalls returns the recalls that have arisen since it was last called.
func (c *Control) Recalls() []Recall {
	recalls := c.recalls
	c.recalls = nil
	return recalls
}

// Doubtful reports whether the receiver counts as away, but might take events that it has not seen.
// Then memory must keep room for new events.
func (c *Control) Doubtful() bool { return c.breaker.open && !c.breaker.sure || c.throttle.doubtful() }

// parked is the error of a parked event. The outage's own error can quote the data of another
// aggregate, whose erasure would not find that copy.
const parked = "not tried: the receiver is away"

// Park returns the outcome with which a waiting event may leave a full memory without a call, or
// nil if the event has to stay.
func (c *Control) Park(e Event, now time.Time) *dispatch.Outcome {
	_, failed := c.history.kinds[e.Kind]
	if !c.Doubtful() || !failed || c.breaker.open && c.breaker.rejects && !e.Retry {
		return nil
	}
	return freeRetry(&dispatch.Outcome{Error: parked}, longestProbe, now)
}

// Resume forgets that the receiver has asked for a pause or for fewer calls: an operator says so.
func (c *Control) Resume() { c.throttle = throttle{} }

// Status is the state of a receiver, for operators.
type Status struct {
	AwaySince time.Time // since when it takes nothing; zero: it takes events
	Until     time.Time // if it is away, the end of the pause that it has asked for
	Throttled bool      // it has asked for fewer calls lately
	Reason    string    // its latest error, if it is away or throttled
	Returns   int       // how often it has come back from an outage
}

// Status returns the state of the receiver.
func (c *Control) Status() Status {
	s := Status{Throttled: !c.throttle.open(), Reason: c.throttle.reason, Returns: c.breaker.returns}
	switch {
	case c.breaker.open:
		s.AwaySince = c.breaker.since
		s.Until = c.breaker.until
		s.Reason = c.breaker.reason
	case !c.throttle.closedSince.IsZero():
		s.AwaySince = c.throttle.closedSince
		s.Until = c.throttle.until
	}
	return s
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
