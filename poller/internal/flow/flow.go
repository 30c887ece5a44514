package flow

import (
	"iter"
	"math"
	"time"

	"golang.org/x/time/rate"

	"github.com/outbox/outbox/dispatch"
)

// Event holds the properties of an event that flow control depends on.
type Event struct {
	ID        int64
	Aggregate [16]byte
	Kind      Kind
	Failures  int32 // number of counted attempts so far
	Retry     bool  // whether a failure is stored for the event, counted or not
}

// Kind holds the attributes by which receivers route events. If one destination behind a receiver
// is broken, the events of one kind fail.
type Kind struct{ AggregateType, Type string }

// Call is the sequence number of a handler call, starting at 1. The events of a batch share one.
type Call uint64

// Permit specifies which events may start a call.
type Permit int

// The permits of [Control.Permit].
const (
	None    Permit = iota // no event
	Any                   // any event
	Probe                 // the event that [Control.Pick] chooses
	Untried               // any event that is not a retry
	Newest                // the newest event that [Control.MayBypass] accepts
)

// Control is the flow control of one subscriber. For each call, ask [Control.Permit], and then call
// [Control.Start] and [Control.Ended].
//
// The zero value has no configured rate limit. Control is not safe for concurrent use.
type Control struct {
	limit    *rate.Limiter // configured limit in events per second, or nil
	history  history
	throttle throttle // for 429
	overload throttle // for 503, which can have another cause at the same time
	bypass   bypass
	breaker  breaker
	lastCall Call // most recently started call
	probes   int  // number of probes started
	// newestID identifies new arrivals: the events with a higher id. Every second probe raises it
	// to the highest id that is waiting.
	newestID int64
	recalls  []Recall
}

// New returns a Control that allows at most perSecond events per second. Zero means no limit.
func New(perSecond float64) Control {
	if perSecond <= 0 {
		return Control{}
	}
	return Control{limit: rate.NewLimiter(rate.Limit(perSecond), burst(perSecond))}
}

// Unrestricted reports whether any call may start at any time: no rate limit is in effect, and the
// circuit breaker is closed. The caller may then avoid reading the clock, and pass the zero time,
// except to [Control.Ended] for a failure.
func (c *Control) Unrestricted() bool {
	return c.limit == nil && c.throttle.off() && c.overload.off() && !c.breaker.open
}

// Permit returns which events may start a call now. If waiting would allow more, later is the time
// to ask again. Otherwise later is zero.
func (c *Control) Permit(now time.Time) (p Permit, later time.Time) {
	if c.Unrestricted() {
		return Any, later
	}
	t := c.stricter(now)
	wait := max(untilToken(c.limit, now), t.pausedUntil.Sub(now))
	paceWait := t.untilPaced(now)
	switch {
	case wait > 0:
		return None, now.Add(wait)
	case c.breaker.open:
		return c.breaker.permit(now)
	case paceWait > 0 && t.limited && (t.doubtful || !t.pace.slowStart) && c.bypass.hasCapacity():
		return Newest, now.Add(paceWait)
	case paceWait > 0:
		return None, now.Add(paceWait)
	case t.needsProbe():
		return Probe, later
	default:
		return Any, later
	}
}

// stricter returns the throttle that allows fewer calls.
func (c *Control) stricter(now time.Time) *throttle {
	a := &c.throttle
	b := &c.overload
	aIsSlower := !a.off() && (!b.limited || (a.limited && a.pace.Limit() < b.pace.Limit()))
	if b.off() || aIsSlower || a.pausedUntil.After(now) {
		return a
	}
	return b
}

// Pick chooses the event for a probe and returns its index, or -1 if there is no candidate. waiting
// yields the candidates in the order in which they began to wait.
//
// A refused event comes first if retesting it can show whether the receiver's limit is shared or
// per tenant. Otherwise Pick looks for an event that is likely to succeed, and so prefers the kind
// whose last failure is the oldest. Within that kind, probes cycle through four choices: a newly
// arrived event, a random untried event, a newly arrived event again, and a random retry.
func (c *Control) Pick(waiting iter.Seq2[int, Event]) int {
	wantsRetest := !c.breaker.open && (c.throttle.retest || c.overload.retest)
	index := -1
	best := Event{}
	newest := c.newestID
	for i, e := range waiting {
		newest = max(newest, e.ID)
		if wantsRetest && c.history.awaitsRetest(e.ID) {
			return i
		}
		if index < 0 || c.isBetterProbe(e, best) {
			index = i
			best = e
		}
	}
	if c.probes%2 == 0 {
		c.newestID = newest
	}
	return index
}

// isBetterProbe reports whether a is a better candidate than b for the next probe.
func (c *Control) isBetterProbe(a, b Event) bool {
	var failedA, failedB Call
	if a.Kind != b.Kind {
		failedA = c.history.kinds[a.Kind].latest
		failedB = c.history.kinds[b.Kind].latest
	}
	switch {
	case failedA != failedB:
		return failedA < failedB
	case a.Retry != b.Retry:
		wantsRetry := c.probes%4 == 3
		return a.Retry == wantsRetry
	default:
		return c.rank(a) > c.rank(b)
	}
}

// rank scores a candidate for the next probe, and the highest score wins. The score is partly
// pseudo-random, because any fixed position in the queue could hold a bad event every time.
func (c *Control) rank(e Event) int64 {
	random := scramble(uint64(e.ID) + uint64(c.probes)<<32)
	wantsNew := c.probes%2 == 0
	switch {
	case wantsNew && c.newestID > 0 && e.ID > c.newestID: // new arrivals outrank all other events
		return math.MaxInt64 - random
	case wantsNew:
		return e.ID
	default:
		return random
	}
}

// scramble hashes n to a non-negative number. It replaces a random source, so that a simulation is
// repeatable.
func scramble(n uint64) int64 {
	const golden = 0x9e3779b97f4a7c15
	n *= golden
	return int64((n ^ n>>32) * golden >> 24)
}

// Start records that a call starts under the permit p, and returns the call's number.
func (c *Control) Start(p Permit, now time.Time) Call {
	c.lastCall++
	takeToken(c.limit, now)
	if p == Newest {
		c.bypass.start(c.lastCall)
		return c.lastCall
	}
	c.throttle.start(c.lastCall, now)
	if !c.breaker.open || !c.overload.limited { // an outage is not reported as a rate limit
		c.overload.start(c.lastCall, now)
	}
	if p == Probe {
		c.probes++
		c.breaker.probe = c.lastCall
		c.breaker.probeAt = now.Add(probeTimeout)
	}
	return c.lastCall
}

// TryJoin reports whether one more event may join a batch that is starting. If so, it charges the
// event to the configured rate limit.
func (c *Control) TryJoin(now time.Time) bool {
	if c.breaker.open {
		return false
	}
	return takeToken(c.limit, now)
}

// TakeRecalls removes and returns the pending requests to retry events early; see [Recall].
func (c *Control) TakeRecalls() []Recall {
	recalls := c.recalls
	c.recalls = nil
	return recalls
}

// MayBePartialOutage reports whether the receiver appears unavailable, but might accept events that
// have not been tried. The queue must then keep memory free for new events.
func (c *Control) MayBePartialOutage() bool {
	uncertainOutage := c.breaker.outage(c.breaker.failedAt) && !c.breaker.last.Surely
	return uncertainOutage || (c.throttle.perTenant != refusal{} && c.throttle.limited && c.throttle.closed())
}

// parkedError is the error that is stored for an event that [Control.Park] evicts. The receiver's
// real error is not used, because it can quote another aggregate's data, and that quote would
// survive an erasure of the other aggregate.
const parkedError = "not tried: the receiver is away"

// Park lets a full queue evict e without calling the handler. It returns the outcome to store for
// e, which is a free retry, or nil if e must stay in memory.
func (c *Control) Park(e Event, now time.Time) *dispatch.Outcome {
	_, kindIsFailing := c.history.kinds[e.Kind]
	awaitsFirstTry := c.breaker.open && c.breaker.rejecting() && !e.Retry
	if !c.MayBePartialOutage() || !kindIsFailing || awaitsFirstTry {
		return nil
	}
	// A drain waits for the event as it does for those that got the 503: see [RetrySoon].
	parked := dispatch.Outcome{Error: parkedError, Overloaded: c.breaker.last.Overloaded}
	return freeRetry(&parked, maxProbeDelay, now)
}

// Resume resets the adaptive rate limit and ends any pause that the receiver has requested. It is
// called when an operator resumes the subscriber.
func (c *Control) Resume() {
	c.throttle = throttle{unpacedAfter: c.lastCall}
	c.overload = c.throttle
}

// Status is the state of a receiver, for operators.
type Status struct {
	// UnavailableSince is the time since which the receiver has accepted no event. It is zero while
	// the receiver is available.
	UnavailableSince time.Time
	// Until is the end of the pause that an unavailable receiver has requested.
	Until time.Time
	// MayBeThrottling is true if an unavailable receiver may only have used up a quota. It has
	// accepted an event before, and neither its 503s nor their pause have reached unavailableAfter.
	MayBeThrottling bool
	// Rate is the adaptive rate limit in calls per second, or 0 if none is in effect.
	Rate float64
	// Reason is the latest error of a receiver that is unavailable or throttling.
	Reason string
	// Recoveries counts the outages from which the receiver has recovered.
	Recoveries int
	// Pause is set during a pause of unavailableAfter or more. The receiver is then unavailable
	// too.
	Pause Pause
}

// Pause is a period in which no call starts, not even a probe.
type Pause struct {
	Until  time.Time
	Reason string // the error of the latest refusal
}

// Status returns the state of the receiver.
func (c *Control) Status(now time.Time) Status {
	t := c.stricter(now)
	s := Status{Reason: t.reason, Recoveries: c.breaker.outages}
	if t.inEffect {
		s.Rate = t.pace.perSecond()
	}
	if !c.Unrestricted() && c.throttle.longPauseEnd.After(now) {
		s.Pause = Pause{Until: c.throttle.pausedUntil, Reason: c.throttle.reason}
	}
	switch {
	case c.breaker.outage(now):
		s.UnavailableSince = c.breaker.openedAt
		s.Until = c.breaker.failedAt.Add(c.breaker.last.Pause)
		s.Reason = c.breaker.last.Error
		s.MayBeThrottling = c.history.lastSuccess > 0 && c.breaker.brieflyOverloaded()
	case t.refusedFor() >= unavailableAfter:
		s.UnavailableSince = t.refusedSince
		s.Until = t.pausedUntil
	case s.Pause != Pause{}: // A call that has bypassed the limit is not among the refusals.
		s.UnavailableSince = t.longPauseAt
		s.Until = t.pausedUntil
	}
	return s
}
