package flow

import "time"

// throttle decides whether calls are limited to the [pace].
//
//	off      There is no limit. This is the zero value.
//	trial    Calls exceed the limit, to test whether it is needed. Each accepted call allows several
//	         more. If the trial lasts for trialLength, the throttle is off.
//	limited  The debt has reached maxDebt, or the receiver has requested a pause.
//
// The first trial starts when most results are refusals. Later ones start after maxWait without a
// refusal, or right after the second of two close refusals, when a rate limiter has no capacity.
type throttle struct {
	pace        *pace // nil while the throttle is off
	debt        debt
	limited     bool
	doubtful    bool      // whether the refusals are 503s, which an outage or a bad backend sends too
	inEffect    bool      // whether the limit has applied to a call, or a pause was requested
	retest      bool      // whether the next call should repeat a refused event
	pauses      bool      // whether the latest refusal requested a pause
	pausedUntil time.Time // end of that pause
	reason      string    // error text of the latest refusal

	// The calls after unpacedAfter, up to unpacedUpTo, started without the limit and change the
	// debt. Later calls change the pace, and earlier calls are ignored.
	unpacedAfter, unpacedUpTo Call
	// lastAccepted and lastRefused ensure that the events of a batch count as one call.
	lastAccepted, lastRefused Call

	trialAt    time.Time     // start of the latest trial, or of the limit
	trialCalls int           // number of calls that the trial may still start
	trialWait  time.Duration // least time between two trials
	retried    bool          // whether a trial has followed the limit

	accepted     int       // number of consecutive accepted calls
	refusals     int       // number of consecutive refusals
	refusedSince time.Time // start of those refusals
	refusedUntil time.Time // time of the latest refusal, plus its pause

	longPauseAt, longPauseEnd time.Time // the latest pause of unavailableAfter or more

	sharedUntil time.Time // until when the receiver's limit is known to be shared by all events
	perTenant   refusal   // the form of the refusals that concern only one tenant, if any
}

const (
	// trialGrowth is the number of further calls that each accepted call of a trial allows.
	trialGrowth = 4
	trialLength = 5 * time.Second
	// waitPerRefusal is what each refused call of a trial adds to the time between trials.
	waitPerRefusal = 100 * time.Millisecond
	// closeRefusals is the most accepted calls between two refusals that cast doubt on the limit.
	closeRefusals = 4
	// maxWait also caps the backoff of a refused event. It bounds the time of a recovery.
	maxWait = 8 * time.Second

	// closedAfter is how long a receiver must refuse every call to count as closed. A rate limiter
	// would have accepted a call in that time.
	closedAfter = 2 * time.Second
	// unavailableAfter is how long a receiver may accept no call before it is reported as
	// unavailable.
	unavailableAfter = 10 * time.Second
)

func (t *throttle) off() bool { return t.pace == nil }

// untilPaced returns the time until the pace, or a trial, allows a call.
func (t *throttle) untilPaced(now time.Time) time.Duration {
	if t.off() || (!t.limited && t.trialCalls > 0) {
		return 0
	}
	return untilToken(t.pace.Limiter, now)
}

// needsProbe reports whether [Control.Pick], instead of the queue order, decides the next event.
func (t *throttle) needsProbe() bool {
	return t.retest || (t.limited && (t.refusals > 1 || (t.refusals == 1 && t.pauses)))
}

// lift turns the throttle off, except during a pause. The calls up to latest are then ignored.
func (t *throttle) lift(latest Call, now time.Time) {
	if !t.off() && !t.pausedUntil.After(now) {
		*t = throttle{unpacedAfter: latest, refusedUntil: t.refusedUntil, sharedUntil: t.sharedUntil, perTenant: t.perTenant}
	}
}

func (t *throttle) closed() bool { return t.refusedFor() > closedAfter }

// refusedFor returns how long the receiver has refused every call, including a pause in effect.
func (t *throttle) refusedFor() time.Duration {
	if t.refusals == 0 {
		return 0
	}
	return t.refusedUntil.Sub(t.refusedSince)
}

// start records the start of a call.
func (t *throttle) start(call Call, now time.Time) {
	t.retest = false
	if !t.off() {
		takeToken(t.pace.Limiter, now)
	}
	if t.limited {
		t.inEffect = true
		return
	}
	t.unpacedUpTo = call
	t.trialCalls = max(t.trialCalls-1, 0)
}

// startTrial starts a trial after the call latest, with an allowance of calls.
func (t *throttle) startTrial(latest Call, calls int, now time.Time) {
	t.limited = false
	t.debt = debt{byResult: maxDebt - calls, byStart: maxDebt - calls, latest: latest}
	t.unpacedAfter = latest
	t.unpacedUpTo = latest
	t.trialAt = now
	t.trialCalls = calls
	t.retried = true
	t.trialWait = max(t.trialWait, 0)
}

// recordAccepted records a call that was not refused. latest is the most recently started call.
func (t *throttle) recordAccepted(call, latest Call, now time.Time) {
	if call <= t.unpacedAfter || call == t.lastAccepted {
		return
	}
	t.lastAccepted = call
	wasClosed := t.closed()
	if !t.pausedUntil.After(now) {
		t.refusals = 0
		t.accepted++
	}

	switch {
	case t.off() || call <= t.unpacedUpTo:
		t.debt.repay()
		t.trialWait -= waitPerRefusal / 2
		t.trialCalls += trialGrowth
		if !t.off() && !t.limited && now.Sub(t.trialAt) > trialLength {
			t.lift(latest, now)
		}
	case t.doubtful && (wasClosed || !t.retried || now.Sub(t.trialAt) >= t.trialWait):
		// The refusals may have been an outage, which has ended.
		t.retest = true
		t.startTrial(latest, maxDebt/2, now)
	case now.Sub(t.refusedUntil) > maxWait:
		t.startTrial(latest, 1, now)
	default:
		t.pace.raise(t.pauses, now)
	}
}

// pause prevents calls from starting for d. It never shortens a pause that is in effect.
func (t *throttle) pause(d time.Duration, now time.Time) {
	t.refusedUntil = now.Add(max(d, t.pausedUntil.Sub(now)))
	if d > 0 {
		t.pausedUntil = t.refusedUntil
		t.trialAt = t.refusedUntil
	}
	if d >= unavailableAfter {
		t.longPauseAt = now
		t.longPauseEnd = t.pausedUntil
	}
}

// recordRefusal records a refused call. No call may start for the duration pause.
func (t *throttle) recordRefusal(call, latest Call, pause time.Duration, now time.Time) {
	afterAccepted := t.refusals == 0
	if afterAccepted {
		t.refusedSince = now
	}
	inVain := afterAccepted && t.accepted <= closeRefusals
	t.accepted = 0
	t.refusals++
	t.pauses = pause > 0
	t.pause(pause, now)

	switch {
	case call <= t.unpacedAfter || call == t.lastRefused:
	case t.off() || call <= t.unpacedUpTo:
		t.debt.add(call)
		t.trialWait = min(t.trialWait+waitPerRefusal, maxWait)
	case t.doubtful: // This undoes at most two raises, or one bad backend would keep the pace low.
		t.pace.add(-min(2*slowStartStep, t.pace.perSecond()/4), now)
	default:
		if afterAccepted || !t.pauses { // the pace cannot cause a refusal right after a pause
			t.pace.lower(t.pauses, now)
		}
		t.pace.slowStart = t.pace.slowStart && !afterAccepted
		if inVain && now.Sub(t.trialAt) >= t.trialWait {
			t.startTrial(latest, 1, now)
		}
	}
	t.lastRefused = call

	t.inEffect = t.inEffect || t.pauses
	t.limited = t.limited || t.pauses || t.debt.amount() >= maxDebt
	if t.off() && (t.limited || t.debt.byResult >= maxDebt) {
		t.pace = newPace(now)
		t.trialAt = t.refusedUntil
		t.trialCalls = 0
		t.trialWait = 0
	}
}
