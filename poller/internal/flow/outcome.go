package flow

import (
	"time"

	"github.com/outbox/outbox/dispatch"
)

// Ended records the outcome of a call for e, applies the five rules of the package comment, and
// returns the outcome to store. It returns nil if the event should be requeued as if it had not
// been attempted. It does not modify o.
func (c *Control) Ended(call Call, e Event, o *dispatch.Outcome, now time.Time) *dispatch.Outcome {
	var stored *dispatch.Outcome
	bypassed := c.bypass.end(call)
	switch {
	case o.Kind == dispatch.Untouched, o.Passed, o.Kind == dispatch.Dead && o.Surely:
		stored = o // the outcome did not depend on the receiver
		if c.breaker.probe == call {
			c.breaker.probeAt = now
		}
	case o.Scope == dispatch.ScopeRate, o.Overloaded:
		stored = c.onRefusal(call, e, o, bypassed, now)
	case !o.Unavailable:
		stored = c.onResponse(call, e, o, bypassed, now)
	case !c.breaker.open && call <= c.breaker.staleUpTo && o.Pause == 0:
		return nil // a late result from an outage that has ended
	case o.Surely:
		c.blameReceiver(call, e, o, now)
		stored = c.outageOutcome(call, o, now)
	default:
		stored = c.onAmbiguousFailure(call, e, o, now)
	}
	if stored != nil && stored.Kind == dispatch.Dead {
		delete(c.history.events, e.ID)
	}
	return stored
}

// onResponse handles an outcome that shows a working receiver: a success, or a failure that is
// specific to the event or its destination.
func (c *Control) onResponse(call Call, e Event, o *dispatch.Outcome, bypassed bool, now time.Time) *dispatch.Outcome {
	if !c.overload.limited || call > c.breaker.staleUpTo { // otherwise the 503s are more recent
		c.breaker.recordResponse(c.lastCall, now)
	}
	var r *record
	if o.Kind == dispatch.Delivered {
		r = c.history.recordSuccess(call, e)
	}
	c.bypass.recordAccepted(bypassed)
	if !bypassed {
		c.throttle.onAccepted(call, c.lastCall, r, now)
		c.overload.onAccepted(call, c.lastCall, r, now)
	}
	if o.Kind != dispatch.Retry || o.Free {
		return o
	}
	return c.countAttempt(e, o, now)
}

// onAmbiguousFailure handles a failure that either the event or the receiver may have caused. The
// attempt counts if the event has failed before, unless the receiver is down.
func (c *Control) onAmbiguousFailure(call Call, e Event, o *dispatch.Outcome, now time.Time) *dispatch.Outcome {
	c.overload.debt.ignore()
	r := c.history.recordFailure(call, e, c.breaker.recoveries)
	suspect := r.suspect || c.history.isSuspectKind(e.Kind)
	if !suspect || c.breaker.open {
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
		r := c.history.recordOf(Event{ID: attempt.ID})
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
	case b.rejecting(), !b.last.Surely && call > b.staleUpTo:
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

// RetrySoon reports whether a drain, which exits when no work is left, should wait for a stored
// retry. It waits for the first steps of a backoff, and for the events of a failed batch to run
// alone. While it makes progress, it also waits for any short, free retry after a refusal or an
// ambiguous failure.
func RetrySoon(o *dispatch.Outcome, progress bool) bool {
	if o.OfBatch && o.Delay == 0 {
		return true
	}
	refused := o.Scope == dispatch.ScopeRate || o.Overloaded
	if refused && o.Pause == 0 && o.Delay < time.Second {
		return true
	}
	ambiguous := o.Unavailable && !o.Surely && o.Pause == 0
	return progress && o.Free && o.Delay < unavailableAfter && (refused || ambiguous)
}
