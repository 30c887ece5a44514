package flow

import (
	"time"

	"github.com/outbox/outbox/dispatch"
)

// throttle keeps one rate-limited tenant from slowing all others. It classifies each refusal, a
// response such as HTTP 429. If the receiver's limit is shared by all events, the refusal lowers
// the adaptive rate limit ([pace]). If the limit is per tenant, only the event's aggregate is
// delayed.
//
// To distinguish the two, a refused event is retested after another event has succeeded. Under a
// shared limit the retest succeeds too. Under a per-tenant limit it is refused again, which makes
// the event a suspect. As long as retests only fail, the pace rises steeply, and even an event's
// first refusal is attributed to its tenant. So a tenant with many aggregates does not pause the
// subscriber once for each of them.
type throttle struct {
	pace

	perTenant      bool      // whether the receiver's limit is believed to be per tenant
	suspectsToSkip int       // suspects to disregard before perTenant is set
	sharedAt       time.Time // time of the latest evidence of a shared limit
	paceBefore     float64   // pace when perTenant was set; 0 if it was unlimited
	tenantStreak   int       // consecutive refusals that were attributed to tenants

	justAccepted  bool // whether the latest call was accepted
	streakAllowed bool // whether a call was accepted since the latest long streak
	retest        bool // whether the next call should repeat a refused event

	lastPaused     [16]byte // aggregate of the latest refusal that paused the subscriber
	othersAccepted bool     // whether another aggregate was accepted since that refusal
}

const (
	// maxRequeues is the number of times that a refused event is requeued in memory before a retry
	// is written to the database.
	maxRequeues = 4
	// conclusiveWaits is how often an event's aggregate must have been delayed (see delayAggregate)
	// before the event's refusals can no longer be coincidence.
	conclusiveWaits = 3
	// maxAggregateDelay caps the backoff of a single aggregate, unless the receiver asks for more.
	maxAggregateDelay = 32 * time.Second

	// A refused event that later succeeds is evidence of a shared limit. Overruling that evidence
	// takes suspectsToOverrule suspects, and is not possible before sharedEvidenceTTL has elapsed.
	suspectsToOverrule = 8
	sharedEvidenceTTL  = 3 * time.Second

	// Under a per-tenant limit, each success multiplies the pace by tenantGrowth. The rate limit is
	// lifted when it reaches liftPace calls per second.
	tenantGrowth = 4
	liftPace     = 5000
	// longStreak is the number of consecutive refusals that slows a fast subscriber even under a
	// per-tenant limit. It exceeds the number of concurrent calls, because refusals return sooner
	// than successes.
	longStreak = 128
)

// allowsBypass reports whether new events may try to skip the rate limit: see [bypass]. They may
// once the pace has converged on a limit that looks shared but could be a single tenant's. If the
// receiver requests pauses, a failed bypass is expensive, so bypassing is allowed only at a low
// pace.
func (t *throttle) allowsBypass() bool {
	return t.converged && !t.perTenant && (!t.wantsPauses || t.perSecond() < fastPace/2)
}

// mayBePartialOutage reports whether all recent calls were refused despite a per-tenant limit.
// Either only that tenant's events are queued, or the receiver now refuses every event.
func (t *throttle) mayBePartialOutage() bool {
	return t.perTenant && t.refusals >= ambiguousStreak
}

// shouldRetest reports whether the probe with the given number should repeat a refused event. Every
// second probe does so while perTenant could be a wrong conclusion.
func (t *throttle) shouldRetest(probe int) bool {
	return t.retest || (t.perTenant && !t.mayBePartialOutage() && probe%2 == 1)
}

// needsProbe reports whether [Control.Pick], instead of the queue order, decides the next event.
func (t *throttle) needsProbe() bool {
	if t.unlimited() {
		return false
	}
	return t.retest || t.refusals > 1 || (!t.justAccepted && (t.wantsPauses || t.perTenant))
}

// recordAccepted records a call that was not refused. wasRefused is true if the call delivered an
// event that had been refused before.
func (t *throttle) recordAccepted(call Call, e Event, wasRefused bool, now time.Time) {
	// Even a shared limit lets an occasional call through, so an isolated success after a streak of
	// refusals must not multiply the pace.
	isolated := t.tenantStreak > 2 && !t.stuck(now)
	t.streakAllowed = true
	t.justAccepted = true
	t.tenantStreak = 0
	t.othersAccepted = t.othersAccepted || e.Aggregate != t.lastPaused
	if wasRefused {
		t.recordSharedLimit(now)
	}

	relevant := t.pace.recordAccepted(call, now)
	switch {
	case relevant && t.recovering:
		t.liftLimit(now)
	case !relevant, t.unlimited(), t.perTenant && isolated:
		// The pace needs no further adjustment.
	case t.perTenant:
		t.set(max(tenantGrowth*t.perSecond(), initialPace), now)
		if t.perSecond() >= liftPace {
			t.liftLimit(now)
		}
	case t.accepted == 1 && now.Sub(t.sharedAt) >= time.Second:
		// Delay the retest by one token, so that a shared limit has the capacity to accept it.
		t.retest = true
		t.limiter.ReserveN(now, 1)
	}
}

// afterOutage arranges for the rate limit to be lifted after one more call. That call is a retest,
// which shows whether the apparent outage was one tenant's backlog.
func (t *throttle) afterOutage(latest Call, now time.Time) {
	if t.unlimited() || t.pausedUntil.After(now) {
		return
	}
	t.pace = pace{reason: t.reason, recovering: true}
	t.startSearch(latest, now)
	t.suspectsToSkip = 0
	t.retest = true
}

// liftLimit removes the adaptive rate limit, unless a pause is still in effect.
func (t *throttle) liftLimit(now time.Time) {
	if !t.pausedUntil.After(now) {
		t.pace = pace{}
	}
}

// recordSharedLimit records evidence of a shared limit. It undoes the steep rise of the pace that
// assumed a per-tenant limit.
func (t *throttle) recordSharedLimit(now time.Time) {
	if t.perTenant && !t.unlimited() && t.paceBefore > 0 {
		t.set(min(t.perSecond(), t.paceBefore), now)
	}
	t.perTenant = false
	t.suspectsToSkip = suspectsToOverrule - 1
	if !now.IsZero() { // see [Control.NeedsClock]
		t.sharedAt = now
	}
}

// charge calls lowerPace, and adds the resulting drop in the pace to the refused event's record.
func (t *throttle) charge(r *record, lowerPace func()) {
	if t.unlimited() {
		lowerPace()
		return
	}
	before := t.perSecond()
	lowerPace()
	r.paceLost += before - t.perSecond()
}

// recordRepeatedRefusal records the refusal of an event whose aggregate was already delayed. The
// first few such refusals can be coincidence, so they lower the pace. After conclusiveWaits delays
// the event is clearly the cause, and all reductions of the pace that it has caused are undone.
func (t *throttle) recordRepeatedRefusal(call, latest Call, r *record, o *dispatch.Outcome, now time.Time) {
	switch {
	case t.perTenant:
		// The refusal is expected, and does not affect the pace.
	case r.waits < conclusiveWaits:
		t.charge(r, func() { t.pace.recordRefusal(call, latest, o.Error, 0, now) })
	case !t.unlimited():
		t.set(t.perSecond()+r.paceLost, now)
		r.paceLost = 0
	}
}

// attributeRefusal records a refusal, and reports whether it applies only to the event's aggregate.
// suspect is true if the event, or its kind, keeps failing while others succeed.
func (t *throttle) attributeRefusal(call, latest Call, e Event, r *record, o *dispatch.Outcome, suspect bool, now time.Time) bool {
	if r.waits > 0 {
		t.recordRepeatedRefusal(call, latest, r, o, now)
		return true
	}
	// A shared limit refuses many calls in a row, including those of suspects. So the refusal of a
	// suspect is evidence only if the previous call was accepted.
	singledOut := suspect && t.justAccepted
	t.justAccepted = false
	switch {
	case t.perTenant:
		if !singledOut {
			t.extendTenantStreak(call, latest, o, now)
		}
		return true
	case singledOut:
		t.addSuspect(call, latest, r, o, now)
		return true
	default:
		// A tenant with a quota produces no suspect: its refused event succeeds after the pause. It
		// is recognised when the same aggregate is refused again while others were accepted.
		return subscriberPause(o) > 0 && e.Aggregate == t.lastPaused && t.othersAccepted
	}
}

// addSuspect records a failed retest. That can be coincidence, so it also lowers the pace.
func (t *throttle) addSuspect(call, latest Call, r *record, o *dispatch.Outcome, now time.Time) {
	t.paceBefore = 0
	if !t.unlimited() {
		t.charge(r, func() { t.lower(call, latest, subscriberPause(o), now) })
		t.paceBefore = t.perSecond()
	}
	t.perTenant = t.suspectsToSkip == 0 && now.Sub(t.sharedAt) >= sharedEvidenceTTL
	t.suspectsToSkip = max(t.suspectsToSkip-1, 0)
	if t.perTenant && t.recovering {
		t.liftLimit(now)
	}
}

// extendTenantStreak records a refusal that is attributed to a tenant without a retest. A long
// streak of them means either a tenant's backlog or a receiver that now refuses every event. So
// each success allows up to longStreak refusals at full speed. The refused events become delayed
// retries, which uncovers the events queued behind them. After the streak, only slow probes are
// sent.
func (t *throttle) extendTenantStreak(call, latest Call, o *dispatch.Outcome, now time.Time) {
	if call <= t.staleUpTo {
		return
	}
	t.tenantStreak++
	fast := t.unlimited() || t.perSecond() > fastPace
	switch {
	case fast && t.tenantStreak < longStreak:
		return
	case fast:
		t.streakAllowed = false
		t.pace = pace{}
	case t.streakAllowed && t.stuck(now): // a shared limit would have accepted a call by now
		t.liftLimit(now)
		return
	}
	t.pace.recordRefusal(call, latest, o.Error, 0, now)
}

// delayAggregate returns a free retry with exponential backoff, for a refusal that applies only to
// the event's aggregate.
func delayAggregate(r *record, o *dispatch.Outcome, now time.Time) *dispatch.Outcome {
	delay := min(minProbeDelay<<min(r.waits, 16), maxAggregateDelay)
	r.waits++
	return freeRetry(o, max(delay, o.Pause), now)
}

// recordSharedRefusal records a refusal that applies to all events. It returns the outcome to
// store, or nil to requeue the event.
func (t *throttle) recordSharedRefusal(call, latest Call, e Event, r *record, o *dispatch.Outcome, now time.Time) *dispatch.Outcome {
	if t.unlimited() {
		t.suspectsToSkip = 0 // evidence from an earlier period of throttling is obsolete
	}
	pause := subscriberPause(o)
	// A receiver that keeps reporting overload is left to the circuit breaker. A lower pace would
	// delay both the detection of an outage and the recovery from it.
	outage := o.Overloaded && t.refusals >= certainStreak && t.perSecond() <= initialPace/2
	if !outage {
		t.charge(r, func() { t.pace.recordRefusal(call, latest, o.Error, pause, now) })
	}
	if pause > 0 {
		t.lastPaused = e.Aggregate
		t.othersAccepted = false
	}

	switch {
	case o.Pause > 0:
		return freeRetry(o, o.Pause, now)
	case r.failures <= maxRequeues:
		return nil
	default:
		return freeRetry(o, maxProbeDelay, now)
	}
}

// subscriberPause returns how long a refusal asks the whole subscriber to wait. It is 0 for an
// overloaded receiver, whose requested delay applies only to the one event.
func subscriberPause(o *dispatch.Outcome) time.Duration {
	if o.Scope != dispatch.ScopeRate {
		return 0
	}
	return o.Pause
}
