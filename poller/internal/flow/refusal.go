package flow

import (
	"time"

	"github.com/outbox/outbox/dispatch"
)

// This file decides whom a refusal concerns. Under a limit that all events share, a refused event
// succeeds later. Under a limit on one tenant, the event is refused again while other events
// succeed, and only its aggregate has to wait.

const (
	// sharedFor is how long the success of a refused event counts as evidence of a shared limit.
	sharedFor = 30 * time.Second
	// conclusiveOvertakes is how often other events must succeed between an event's refusals to
	// overrule that evidence for this event. That can happen by chance, so it waives no pause.
	conclusiveOvertakes = 3
	// retestDelay lets a shared limit regain the capacity for a refused event.
	retestDelay = 500 * time.Millisecond
	// maxRequeues is how often an event is repeated at once after a 429 while there is no limit.
	maxRequeues = 6
	// minBackoff is the first delay of an event that is refused repeatedly, and tenantBackoff that of
	// an event whose tenant is over a limit.
	minBackoff    = 25 * time.Millisecond
	tenantBackoff = 250 * time.Millisecond
	// startupCalls is the number of calls within which a new worker is expected to reach the
	// retries that an earlier worker has left.
	startupCalls = 128
)

// onAccepted records a response that is no refusal. r is the record of a delivered event that had
// failed before, or nil.
func (t *throttle) onAccepted(call, latest Call, r *record, now time.Time) {
	if r != nil && r.refusal.throttle == t {
		t.sharedUntil = t.refusedUntil.Add(sharedFor)
		t.perTenant = refusal{}
	}
	paced := t.limited && call > t.unpacedUpTo && !t.pausedUntil.After(now)
	endsRefusals := paced && t.refusals > 0
	t.recordAccepted(call, latest, now)
	switch {
	case paced && t.perTenant != refusal{}: // the refusals came from the tenant's backlog
		t.lift(latest, now)
	case !endsRefusals || !t.limited:
	case now.After(t.sharedUntil):
		t.retest = true
		t.pausedUntil = now.Add(retestDelay)
	default: // Renew the evidence, at most once a second.
		t.retest = t.sharedUntil.Sub(now) < sharedFor-time.Second
	}
}

// onRefusal handles a 429 or a 503. Only a 503 can open the breaker. The attempt never counts.
func (c *Control) onRefusal(call Call, e Event, o *dispatch.Outcome, bypassed bool, now time.Time) *dispatch.Outcome {
	t := &c.throttle
	other := &c.overload
	pause := o.Pause
	if o.Overloaded {
		t, other = other, t
		pause = 0 // it may come from one backend of several, so only the event waits
	}
	other.debt.ignore()
	r := c.history.recordRefusal(call, e, refusal{throttle: t, pauses: o.Pause > 0})
	switch {
	case !o.Overloaded:
		c.breaker.recordResponse(c.lastCall, now)
	case c.breaker.open, call > max(c.breaker.staleUpTo, t.unpacedAfter) && r.overtakes == 0 && !c.history.isSuspectKind(e.Kind):
		c.blameReceiver(call, e, o, now)
	}
	if t.off() && other.off() {
		c.bypass = bypass{} // discard the state of an earlier limit
	} else if !t.off() {
		c.bypass.recordRefusal(e, bypassed)
	}

	// A shared limit refuses many calls in a row, so only the first of them can be evidence. A burst
	// exceeds a shared limit too, so it proves nothing. Only a paced call can waive pauses.
	inBurst := t.debt.byResult > closeRefusals && call != t.unpacedAfter+1
	evidence := r.overtakes > 0 && t.accepted > 0 && (call > t.unpacedUpTo || (pause == 0 && !inBurst))
	if evidence && now.After(t.sharedUntil) {
		t.perTenant = r.refusal
		t.lift(c.lastCall, now)
	}
	perTenant := r.refusal == t.perTenant
	// An earlier worker may have found that only this event's tenant is refused. A short-lived
	// worker that paused again would never reach the other events.
	inherited := pause > 0 && r.inherited && r.refusals == 1 && call <= startupCalls && t.off()
	conclusive := r.overtakes >= conclusiveOvertakes && pause == 0
	if !c.breaker.outage(now) && (inherited || (perTenant && r.overtakes > 0) || conclusive) {
		t.debt.ignore()
		if !o.Overloaded { // a bad backend can refuse the same event by chance
			r.backoff = max(r.backoff, tenantBackoff/2)
		}
		return backOff(r, o, now)
	}

	if perTenant {
		pause = 0
	}
	t.reason = o.Error
	t.doubtful = o.Overloaded
	if bypassed || (t.limited && c.breaker.open && call > c.breaker.staleUpTo) { // not sent at the pace
		t.pause(pause, now)
	} else {
		t.recordRefusal(call, c.lastCall, pause, now)
	}
	switch {
	case c.breaker.outage(now):
		return c.outageOutcome(call, o, now)
	case o.Pause > 0:
		return freeRetry(o, o.Pause, now)
	case t.closed(): // A stored retry shows the error to operators.
		return o
	case !t.limited && (o.Overloaded || r.refusals > maxRequeues):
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
