package flow

import (
	"time"

	"github.com/outbox/outbox/dispatch"
)

const (
	// shortOutage is the longest outage that may have been a rate limit. After a longer one the
	// pace is dropped.
	shortOutage = 3 * time.Second
	// firstCalls is how many calls a worker needs to meet the retries that it has inherited.
	firstCalls = 128
)

// Ended records the outcome of an event, and returns the outcome to store. nil means that the event
// goes back to its queue, as if it had not been tried. o is not changed.
func (c *Control) Ended(call Call, e Event, o *dispatch.Outcome, now time.Time) *dispatch.Outcome {
	var stored *dispatch.Outcome
	bypassed := c.bypass.end(call)
	refusal := isRefusal(o)
	switch {
	case o.Kind == dispatch.Untouched || o.Passed || o.Kind == dispatch.Dead && o.Surely:
		stored = o // the receiver had no say
		if c.breaker.probe == call {
			c.breaker.probe = 0
		}
	case refusal && bypassed:
		stored = c.refusedInBypass(call, e, o, now)
	case refusal || o.Unavailable:
		stored = c.failed(call, e, o, now)
	default:
		stored = c.answered(call, e, o, bypassed, now)
	}
	if stored != nil && stored.Kind == dispatch.Dead {
		delete(c.history.events, e.ID)
	}
	return stored
}

// isRefusal reports whether an outcome asks for fewer calls.
func isRefusal(o *dispatch.Outcome) bool { return o.Overloaded || o.Scope == dispatch.ScopeRate }

// answered handles a success, or a failure that is the event's own or that of its destination.
func (c *Control) answered(call Call, e Event, o *dispatch.Outcome, bypassed bool, now time.Time) *dispatch.Outcome {
	c.receiverAnswered(call, now)
	c.bypass.answered(bypassed)
	wasRefused := false
	if o.Kind == dispatch.Delivered {
		r := c.history.delivered(call, e)
		wasRefused = r != nil && r.refused
	}
	if !bypassed {
		c.throttle.passed(call, e, wasRefused, now)
	}
	if o.Kind != dispatch.Retry || o.Free {
		return o
	}
	return c.count(e, o, now)
}

func (c *Control) receiverAnswered(call Call, now time.Time) {
	closed := c.breaker.answered(call, c.calls)
	if closed && now.Sub(c.breaker.since) > shortOutage {
		c.throttle.afterOutage(c.calls, now)
	}
}

// failed handles a failure that the receiver may have caused.
func (c *Control) failed(call Call, e Event, o *dispatch.Outcome, now time.Time) *dispatch.Outcome {
	switch {
	case !o.Unavailable:
		c.receiverAnswered(call, now)
	case !c.breaker.open && call <= c.breaker.changed && o.Pause == 0:
		return nil // it belongs to an outage that is over
	case o.Surely:
		c.blameReceiver(call, e, o, now)
		return c.inOutage(call, o, now)
	}
	mayFlap := o.Scope == dispatch.ScopeReceiver && !o.Free
	r := c.history.failed(call, e, c.breaker.returns, mayFlap)
	refusal := isRefusal(o)
	if !refusal {
		c.history.inherit(r, mayFlap)
	}
	suspect := r.suspect || c.history.suspectKind(e.Kind)
	switch {
	case o.Unavailable && c.breaker.open && call > c.breaker.changed:
		c.blameReceiver(call, e, o, now)
		return c.inOutage(call, o, now)
	case refusal:
		return c.refused(call, e, r, o, suspect, now)
	default:
		return c.unclear(call, e, r, o, suspect, now)
	}
}

// refused handles a request for fewer calls. The attempt never counts.
func (c *Control) refused(call Call, e Event, r *record, o *dispatch.Outcome, suspect bool, now time.Time) *dispatch.Outcome {
	r.refused = true
	if c.throttle.open() {
		c.bypass = bypass{} // it knows only of an earlier limit
	}
	c.bypass.noteRefusal(e, false)
	if c.throttle.alone(call, c.calls, e, r, o, suspect, now) {
		return waitAlone(r, o, now)
	}
	// An earlier worker may have known this event as a suspect. A drain that paused for it would
	// never reach the other events. They ask for the pause themselves if it concerns them.
	inherited := r.inherited && r.failures == 1 && call <= firstCalls && c.throttle.open()
	if inherited && subscriberPause(o) > 0 {
		return freeRetry(o, o.Pause, now)
	}
	stored := c.throttle.refused(call, c.calls, e, r, o, now)
	if o.Unavailable {
		c.blameReceiver(call, e, o, now)
	}
	return stored
}

// refusedInBypass handles a refusal that says nothing about the pace. Its pause holds all the same.
func (c *Control) refusedInBypass(call Call, e Event, o *dispatch.Outcome, now time.Time) *dispatch.Outcome {
	c.history.failed(call, e, c.breaker.returns, false).refused = true
	c.bypass.noteRefusal(e, true)
	c.throttle.pause(subscriberPause(o), now)
	if o.Pause > 0 {
		return freeRetry(o, o.Pause, now)
	}
	return nil
}

// unclear handles a failure that either the event or the receiver has caused. The attempt counts if
// the event has failed before, unless the receiver is down.
func (c *Control) unclear(call Call, e Event, r *record, o *dispatch.Outcome, suspect bool, now time.Time) *dispatch.Outcome {
	if !suspect {
		c.blameReceiver(call, e, o, now)
	}
	switch {
	case o.Free || c.breaker.open:
		return c.inOutage(call, o, now)
	case r.failures == 1 && !r.suspect || c.breaker.down():
		delay := longestProbe
		if o.Kind == dispatch.Retry {
			delay = min(delay, o.Delay)
		}
		return freeRetry(o, delay, now)
	}
	stored := c.count(e, o, now)
	if !suspect && !stored.Free && stored.Kind == dispatch.Retry {
		c.breaker.noteCounted(e, now.Add(stored.Delay))
	}
	return stored
}

// blameReceiver gives a failure to the circuit breaker. If the breaker opens, the events whose
// attempts counted before the outage was known are recalled.
func (c *Control) blameReceiver(call Call, e Event, o *dispatch.Outcome, now time.Time) {
	for _, f := range c.breaker.failed(call, c.calls, e, o, now) {
		c.recalls = append(c.recalls, f.Recall)
		c.history.recordOf(Event{ID: f.ID}, c.breaker.returns).notBefore = f.dueAt
	}
}

// inOutage returns the outcome to store for a failure whose attempt does not count.
func (c *Control) inOutage(call Call, o *dispatch.Outcome, now time.Time) *dispatch.Outcome {
	b := &c.breaker
	switch {
	case !b.open || o.Pause > 0:
		return o
	case b.rejects || !b.sure && call > b.changed: // this makes room for an event that may fare better
		return freeRetry(o, longestProbe, now)
	default:
		return nil
	}
}

// count lets an attempt count. A recalled event that fails early goes back to its place on the
// retry ladder instead.
func (c *Control) count(e Event, o *dispatch.Outcome, now time.Time) *dispatch.Outcome {
	r := c.history.events[e.ID]
	if r != nil && r.notBefore.After(now) {
		return freeRetry(o, r.notBefore.Sub(now), now)
	}
	return o
}

// freeRetry returns o as an attempt that does not count.
func freeRetry(o *dispatch.Outcome, delay time.Duration, now time.Time) *dispatch.Outcome {
	retry := *o
	retry.Kind = dispatch.Retry
	retry.Free = true
	retry.Delay = delay
	retry.Ended = now
	return &retry
}

// Requeued describes, for the log, a failure after which the event goes back to its queue.
func Requeued(o *dispatch.Outcome) *dispatch.Outcome { return freeRetry(o, 0, o.Ended) }

// RetrySoon reports whether a stored outcome postpones the decision about an event for a short
// time. A drain waits for such a retry.
func RetrySoon(o *dispatch.Outcome) bool {
	refused := o.Scope == dispatch.ScopeRate
	unclear := o.Unavailable && !o.Surely && o.Pause == 0
	return o.Free && o.Delay < closedAfter && (refused || unclear)
}
