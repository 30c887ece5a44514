package flow

import (
	"time"

	"github.com/outbox/outbox/dispatch"
)

// This file decides whom a request for fewer calls concerns. Under a limit that all events share, a
// refused event succeeds later. Under a limit on one tenant, the event is refused again while other
// events succeed, and only its aggregate has to wait.

const (
	// sharedFor is how long the success of a refused event counts as evidence of a shared limit.
	sharedFor = 30 * time.Second
	// conclusiveOvertakes is how often other events must succeed between an event's refusals to
	// overrule that evidence for this event. That can happen by chance, so it waives no pause.
	conclusiveOvertakes = 3
	// retestDelay lets a shared limit regain the capacity for a refused event.
	retestDelay = 500 * time.Millisecond
	// maxRequeues is how often a refused event is repeated at once while no limit is in effect.
	maxRequeues = 6
	// minBackoff is the first delay of an event that is refused repeatedly, and tenantBackoff that of
	// an event whose tenant is over a limit.
	minBackoff    = 25 * time.Millisecond
	tenantBackoff = 250 * time.Millisecond
	// startupCalls is the number of calls within which a new worker is expected to reach the
	// retries that an earlier worker has left.
	startupCalls = 128
)

// onAccepted records a response that did not ask for fewer calls. r is the record of a delivered
// event that had failed before, or nil.
func (c *Control) onAccepted(call Call, r *record, now time.Time) {
	t := &c.throttle
	if r != nil && r.refusal.throttled {
		c.sharedUntil = t.refusedUntil.Add(sharedFor)
		c.perTenant = refusal{}
	}
	paced := t.limited && call > t.unpacedUpTo && !t.pausedUntil.After(now)
	endsRefusals := paced && t.refusals > 0
	t.recordAccepted(call, c.lastCall, now)
	switch {
	case paced && c.perTenant.throttled: // the refusals came from the tenant's backlog
		t.lift(c.lastCall, now)
	case endsRefusals && now.After(c.sharedUntil):
		t.retest = true
		t.pausedUntil = now.Add(retestDelay)
	case endsRefusals: // Renew the evidence, at most once a second.
		t.retest = c.sharedUntil.Sub(now) < sharedFor-time.Second
	}
}

// onThrottled handles a request for fewer calls, such as HTTP 429. The attempt never counts.
func (c *Control) onThrottled(call Call, e Event, o *dispatch.Outcome, bypassed bool, now time.Time) *dispatch.Outcome {
	t := &c.throttle
	c.breaker.recordResponse(c.lastCall, now)
	r := c.history.recordRefusal(call, e, o)
	if t.off() {
		c.bypass = bypass{} // discard the state of an earlier limit
	} else {
		c.bypass.recordRefusal(e, bypassed)
	}

	// A shared limit refuses many calls in a row, so only the first of them can be evidence. Pauses
	// are waived only on the evidence of a paced call, because a burst exceeds a shared limit too.
	evidence := r.overtakes > 0 && t.accepted > 0 && (t.limited || o.Pause == 0)
	if evidence && now.After(c.sharedUntil) {
		c.perTenant = r.refusal
		t.lift(c.lastCall, now)
	}
	perTenant := r.refusal == c.perTenant
	// An earlier worker may have found that only this event's tenant is refused. A short-lived
	// worker that paused again would never reach the other events.
	inherited := o.Pause > 0 && r.inherited && r.refusals == 1 && call <= startupCalls && t.off()
	conclusive := r.overtakes >= conclusiveOvertakes && o.Pause == 0
	if inherited || (perTenant && r.overtakes > 0) || conclusive {
		t.debt.ignore()
		r.backoff = max(r.backoff, tenantBackoff/2)
		return backOff(r, o, now)
	}

	pause := o.Pause
	if perTenant {
		pause = 0
	}
	t.reason = o.Error
	if bypassed && !t.off() {
		t.pause(pause, now)
	} else {
		t.recordRefusal(call, c.lastCall, pause, now)
	}
	switch {
	case o.Pause > 0:
		return freeRetry(o, o.Pause, now)
	case t.closed(): // A stored retry shows the error to operators.
		return o
	case r.refusals > maxRequeues && !t.limited:
		return backOff(r, o, now)
	default:
		return nil
	}
}

// backOff requeues an event after its first refusal, and otherwise returns a free retry with
// exponential backoff and jitter.
func backOff(r *record, o *dispatch.Outcome, now time.Time) *dispatch.Outcome {
	if r.refusals == 1 && o.Pause == 0 {
		return nil
	}
	r.backoff = min(max(2*r.backoff, minBackoff), maxWait)
	jitter := time.Duration(scramble(uint64(r.refusedCall))) % (r.backoff / 2)
	return freeRetry(o, max(r.backoff-jitter, o.Pause), now)
}
