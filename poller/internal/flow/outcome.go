package flow

import (
	"time"

	"github.com/outbox/outbox/dispatch"
)

// This file decides how each outcome affects the event and its receiver, the system that the
// handler calls. A failed attempt either counts towards the event's limit, or gets a free retry.
// A suspect is an event that keeps failing while others succeed.

const (
	// shortOutage is the longest outage that may really have been rate limiting. After a longer
	// one, the adaptive rate limit is lifted.
	shortOutage = 3 * time.Second
	// startupCalls is the number of calls within which a new worker is expected to reach the
	// retries that an earlier worker has left.
	startupCalls = 128
)

// Ended records the outcome of a call for e, applies the five rules of the package comment, and
// returns the outcome to store. It returns nil if the event should be requeued as if it had not
// been attempted. It does not modify o.
func (c *Control) Ended(call Call, e Event, o *dispatch.Outcome, now time.Time) *dispatch.Outcome {
	var stored *dispatch.Outcome
	bypassed := c.bypass.end(call)
	refusal := isRefusal(o)
	switch {
	case o.Kind == dispatch.Untouched, o.Passed, o.Kind == dispatch.Dead && o.Surely:
		stored = o // the outcome did not depend on the receiver
		if c.breaker.probe == call {
			c.breaker.probe = 0
		}
	case refusal && bypassed:
		stored = c.onBypassRefusal(call, e, o, now)
	case refusal || o.Unavailable:
		stored = c.onFailure(call, e, o, now)
	default:
		stored = c.onResponse(call, e, o, bypassed, now)
	}
	if stored != nil && stored.Kind == dispatch.Dead {
		delete(c.history.events, e.ID)
	}
	return stored
}

// isRefusal reports whether an outcome asks for fewer calls.
func isRefusal(o *dispatch.Outcome) bool { return o.Overloaded || o.Scope == dispatch.ScopeRate }

// onResponse handles an outcome that shows a working receiver: a success, or a failure that is
// specific to the event or its destination.
func (c *Control) onResponse(call Call, e Event, o *dispatch.Outcome, bypassed bool, now time.Time) *dispatch.Outcome {
	c.markAvailable(call, now)
	c.bypass.recordAccepted(bypassed)
	wasRefused := false
	if o.Kind == dispatch.Delivered {
		r := c.history.recordSuccess(call, e)
		wasRefused = r != nil && r.refused
	}
	if !bypassed {
		c.throttle.recordAccepted(call, e, wasRefused, now)
	}
	if o.Kind != dispatch.Retry || o.Free {
		return o
	}
	return c.countAttempt(e, o, now)
}

// markAvailable informs the circuit breaker that the receiver has responded.
func (c *Control) markAvailable(call Call, now time.Time) {
	closed := c.breaker.recordResponse(call, c.lastCall)
	if closed && now.Sub(c.breaker.openedAt) > shortOutage {
		c.throttle.afterOutage(c.lastCall, now)
	}
}

// onFailure handles a failure that the receiver may have caused.
func (c *Control) onFailure(call Call, e Event, o *dispatch.Outcome, now time.Time) *dispatch.Outcome {
	switch {
	case !o.Unavailable: // the receiver is only throttling
		c.markAvailable(call, now)
	case !c.breaker.open && call <= c.breaker.staleUpTo && o.Pause == 0:
		return nil // a late result from an outage that has ended
	case o.Surely:
		c.blameReceiver(call, e, o, now)
		return c.outageOutcome(call, o, now)
	}

	// A restarting receiver typically causes ambiguous failures, such as timeouts or HTTP 502.
	mayFlap := o.Scope == dispatch.ScopeReceiver && !o.Free
	r := c.history.recordFailure(call, e, c.breaker.recoveries, mayFlap)
	refusal := isRefusal(o)
	if !refusal {
		c.history.suspectIfInherited(r, mayFlap)
	}
	suspect := r.suspect || c.history.isSuspectKind(e.Kind)

	switch {
	case o.Unavailable && c.breaker.open && call > c.breaker.staleUpTo:
		c.blameReceiver(call, e, o, now)
		return c.outageOutcome(call, o, now)
	case refusal:
		return c.onRefusal(call, e, r, o, suspect, now)
	default:
		return c.onAmbiguousFailure(call, e, r, o, suspect, now)
	}
}

// onRefusal handles a request for fewer calls. The attempt never counts.
func (c *Control) onRefusal(call Call, e Event, r *record, o *dispatch.Outcome, suspect bool, now time.Time) *dispatch.Outcome {
	r.refused = true
	if c.throttle.unlimited() {
		c.bypass = bypass{} // discard the state from an earlier period of throttling
	}
	c.bypass.recordRefusal(e, false)
	aggregateOnly := c.throttle.attributeRefusal(call, c.lastCall, e, r, o, suspect, now)
	if aggregateOnly {
		return delayAggregate(r, o, now)
	}

	// Do not pause the subscriber for a retry left by an earlier worker, which may have identified
	// the event as a suspect. A short-lived worker that paused would never reach the other events.
	// If the pause applies to them too, the receiver will request it again.
	inherited := r.inherited && r.failures == 1 && call <= startupCalls && c.throttle.unlimited()
	if inherited && subscriberPause(o) > 0 {
		return freeRetry(o, o.Pause, now)
	}

	stored := c.throttle.recordSharedRefusal(call, c.lastCall, e, r, o, now)
	if o.Unavailable {
		c.blameReceiver(call, e, o, now)
	}
	return stored
}

// onBypassRefusal handles the refusal of a call that bypassed the adaptive rate limit. It does not
// lower the limit, but it honours a requested pause.
func (c *Control) onBypassRefusal(call Call, e Event, o *dispatch.Outcome, now time.Time) *dispatch.Outcome {
	r := c.history.recordFailure(call, e, c.breaker.recoveries, false)
	r.refused = true
	c.bypass.recordRefusal(e, true)
	c.throttle.pause(subscriberPause(o), now)
	if o.Pause > 0 {
		return freeRetry(o, o.Pause, now)
	}
	return nil
}

// onAmbiguousFailure handles a failure that either the event or the receiver may have caused. The
// attempt counts if the event has failed before, unless the receiver is down.
func (c *Control) onAmbiguousFailure(call Call, e Event, r *record, o *dispatch.Outcome, suspect bool, now time.Time) *dispatch.Outcome {
	if !suspect {
		c.blameReceiver(call, e, o, now)
	}
	switch {
	case o.Free || c.breaker.open:
		return c.outageOutcome(call, o, now)
	case r.failures == 1 && !r.suspect, c.breaker.down():
		delay := maxProbeDelay
		if o.Kind == dispatch.Retry {
			delay = min(delay, o.Delay)
		}
		return freeRetry(o, delay, now)
	}
	stored := c.countAttempt(e, o, now)
	if !suspect && !stored.Free && stored.Kind == dispatch.Retry {
		c.breaker.recordCounted(e, now.Add(stored.Delay))
	}
	return stored
}

// blameReceiver reports a failure to the circuit breaker. If the breaker opens, each event that was
// charged an attempt before the outage was detected gets a [Recall].
func (c *Control) blameReceiver(call Call, e Event, o *dispatch.Outcome, now time.Time) {
	counted := c.breaker.recordFailure(call, c.lastCall, e, o, now)
	for _, attempt := range counted {
		c.recalls = append(c.recalls, attempt.Recall)
		r := c.history.recordOf(Event{ID: attempt.ID}, c.breaker.recoveries)
		r.notBefore = attempt.dueAt
	}
}

// outageOutcome returns the outcome to store for a failure that is attributed to the receiver, or
// nil to requeue the event. The attempt does not count.
func (c *Control) outageOutcome(call Call, o *dispatch.Outcome, now time.Time) *dispatch.Outcome {
	b := &c.breaker
	switch {
	case !b.open || o.Pause > 0:
		return o
	case b.rejecting, !b.certain && call > b.staleUpTo:
		// Storing the retry frees memory for another event, which may succeed.
		return freeRetry(o, maxProbeDelay, now)
	default:
		return nil
	}
}

// countAttempt returns o, so that the attempt counts. The exception is an event that was retried
// early (see [Recall]) and fails before its original due time: it gets a free retry at that time.
func (c *Control) countAttempt(e Event, o *dispatch.Outcome, now time.Time) *dispatch.Outcome {
	r := c.history.events[e.ID]
	if r != nil && r.notBefore.After(now) {
		return freeRetry(o, r.notBefore.Sub(now), now)
	}
	return o
}

// freeRetry returns a copy of o that is retried after delay and does not use up an attempt.
func freeRetry(o *dispatch.Outcome, delay time.Duration, now time.Time) *dispatch.Outcome {
	retry := *o
	retry.Kind = dispatch.Retry
	retry.Free = true
	retry.Delay = delay
	retry.Ended = now
	return &retry
}

// Requeued returns the outcome to log for a failure after which the event was requeued.
func Requeued(o *dispatch.Outcome) *dispatch.Outcome { return freeRetry(o, 0, o.Ended) }

// RetrySoon reports whether a stored outcome is a short, free retry after a refusal or an ambiguous
// failure. A drain, which exits when no work is left, waits for such retries.
func RetrySoon(o *dispatch.Outcome) bool {
	refused := o.Scope == dispatch.ScopeRate
	ambiguous := o.Unavailable && !o.Surely && o.Pause == 0
	return o.Free && o.Delay < unavailableAfter && (refused || ambiguous)
}
