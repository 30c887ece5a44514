package flow

import (
	"time"

	"github.com/outbox/outbox/dispatch"
)

const (
	// quickRepeats is how often a refused event goes back to its queue before the refusal is
	// recorded.
	quickRepeats = 4
	// sureWaits is how often a suspect waits alone before its refusals can no longer be chance.
	sureWaits = 3
	// longestWait is the longest that a suspect waits alone, unless the receiver asks for more.
	longestWait = 32 * time.Second
	// A refused event that passes is evidence for a limit for all events. It holds until there have
	// been suspectsInRow suspects since, and for at least sharedFor.
	suspectsInRow = 8
	sharedFor     = 3 * time.Second
	// With a limit per tenant, each success multiplies the pace by tenantGrowth, until it is open
	// at openPace.
	tenantGrowth = 4
	openPace     = 5000
	// longRun is how many refusals in a row slow a fast subscriber with a limit per tenant.
	// Refusals return sooner than successes, so it exceeds the calls that run at once.
	longRun = 128
)

// throttle decides whom a refusal concerns: one tenant, whose aggregate waits alone, or all events,
// which slows the [pace] and pauses the subscriber.
//
// Once another event has passed, a refused event is retested. Under a limit for all events it then
// passes too. Under a limit per tenant it is refused again, and is a suspect. While only the latter
// happens, the pace rises steeply, and the first refusal of any other event is attributed to its
// tenant too. So a tenant with many aggregates does not cost a pause for each.
type throttle struct {
	pace

	perTenant  bool      // the receiver is known to refuse some events while it takes the others
	doubts     int       // how many suspects are needed for that, beyond the first
	sharedAt   time.Time // of the latest evidence for a limit for all events
	paceBefore float64   // calls a second when perTenant was set; 0: open
	run        int       // refusals in a row that were attributed to tenants

	afterPass bool // the latest answer was no refusal
	mayRun    bool // an event has passed since the latest long run
	retest    bool // the next call is to repeat a refused event

	lastPaused   [16]byte // the aggregate that was last refused with a pause
	othersPassed bool     // since then
}

// allowsBypass reports whether the pace has found a limit that may still be only a tenant's. If the
// receiver pauses, a failed experiment costs much time, so it is made only at a low pace.
func (t *throttle) allowsBypass() bool {
	return t.found && !t.perTenant && (!t.pauses || t.perSecond() < fastPace/2)
}

// doubtful reports whether only a tenant's events are waiting, or the receiver refuses everything.
func (t *throttle) doubtful() bool { return t.perTenant && t.refusals >= awayFailures }

// retests reports whether a probe is to repeat a refused event. While a limit per tenant may be a
// mistake, every second probe does so.
func (t *throttle) retests(probe int) bool {
	return t.retest || t.perTenant && !t.doubtful() && probe%2 == 1
}

// picks reports whether the next call is to be chosen, and not simply the next in the queue.
func (t *throttle) picks() bool {
	return !t.open() && (t.retest || t.refusals > 1 || !t.afterPass && (t.pauses || t.perTenant))
}

// passed records an answer that is no refusal. wasRefused says that the event has been refused.
func (t *throttle) passed(call Call, e Event, wasRefused bool, now time.Time) {
	single := t.run > 2 && !t.stuck(now) // a shared limit lets single calls pass between refusals
	t.mayRun = true
	t.afterPass = true
	t.run = 0
	t.othersPassed = t.othersPassed || e.Aggregate != t.lastPaused
	if wasRefused {
		t.limitIsShared(now)
	}
	relevant := t.pace.passed(call, now)
	switch {
	case relevant && t.recovering:
		t.openUp(now)
	case !relevant || t.open() || t.perTenant && single:
	case t.perTenant:
		t.set(max(tenantGrowth*t.perSecond(), firstPace), now)
		if t.perSecond() >= openPace {
			t.openUp(now)
		}
	case t.accepted == 1 && now.Sub(t.sharedAt) >= time.Second:
		// The retest skips a turn, so that a limit for all events has room for it.
		t.retest = true
		t.limiter.ReserveN(now, 1)
	}
}

// afterOutage ends the pacing after one more call. That call is a retest, which shows whether
// the outage was a tenant's backlog.
func (t *throttle) afterOutage(latest Call, now time.Time) {
	if t.open() || t.until.After(now) {
		return
	}
	t.pace = pace{reason: t.reason, recovering: true}
	t.search(latest, now)
	t.doubts = 0
	t.retest = true
}

// openUp ends the pacing, unless a pause lasts.
func (t *throttle) openUp(now time.Time) {
	if !t.until.After(now) {
		t.pace = pace{}
	}
}

// limitIsShared records evidence for a limit for all events, and takes back the steep rise of the
// pace.
func (t *throttle) limitIsShared(now time.Time) {
	if t.perTenant && !t.open() && t.paceBefore > 0 {
		t.set(min(t.perSecond(), t.paceBefore), now)
	}
	t.perTenant = false
	t.doubts = suspectsInRow - 1
	if !now.IsZero() { // see [Control.NeedsClock]
		t.sharedAt = now
	}
}

// charge lets slow lower the pace, and notes the difference in the record of the refused event.
func (t *throttle) charge(r *record, slow func()) {
	if t.open() {
		slow()
		return
	}
	before := t.perSecond()
	slow()
	r.cost += before - t.perSecond()
}

// refusedAgain records the refusal of an event that has waited alone. At first that can be chance,
// so it lowers the pace. Once it cannot, the pace gets back all that the event has cost.
func (t *throttle) refusedAgain(call, latest Call, r *record, o *dispatch.Outcome, now time.Time) {
	switch {
	case t.perTenant:
	case r.waits < sureWaits:
		t.charge(r, func() { t.pace.refused(call, latest, o.Error, 0, now) })
	case !t.open():
		t.set(t.perSecond()+r.cost, now)
		r.cost = 0
	}
}

// alone records a refusal, and reports whether it concerns only the event's aggregate. suspect says
// that the event, or its kind, keeps failing while others pass.
func (t *throttle) alone(call, latest Call, e Event, r *record, o *dispatch.Outcome, suspect bool, now time.Time) bool {
	if r.waits > 0 {
		t.refusedAgain(call, latest, r, o, now)
		return true
	}
	// A limit for all events refuses whole runs of events, and suspects among them.
	singledOut := suspect && t.afterPass
	t.afterPass = false
	switch {
	case t.perTenant:
		if !singledOut {
			t.extendRun(call, latest, o, now)
		}
		return true
	case singledOut:
		t.addSuspect(call, latest, r, o, now)
		return true
	default: // a tenant's quota lets each event pass after the pause, and refuses a later one
		return subscriberPause(o) > 0 && e.Aggregate == t.lastPaused && t.othersPassed
	}
}

// addSuspect records that a retest has failed. That can be chance, so it lowers the pace too.
func (t *throttle) addSuspect(call, latest Call, r *record, o *dispatch.Outcome, now time.Time) {
	t.paceBefore = 0
	if !t.open() {
		t.charge(r, func() { t.lower(call, latest, subscriberPause(o), now) })
		t.paceBefore = t.perSecond()
	}
	t.perTenant = t.doubts == 0 && now.Sub(t.sharedAt) >= sharedFor
	t.doubts = max(t.doubts-1, 0)
	if t.perTenant && t.recovering {
		t.openUp(now)
	}
}

// extendRun records a refusal that is attributed to a tenant without evidence of its own. Many in a
// row are a tenant's backlog, or a receiver that now refuses everything. So each success pays for
// one long run at full speed, which takes that many events out of the way. Slow probes follow.
func (t *throttle) extendRun(call, latest Call, o *dispatch.Outcome, now time.Time) {
	if call <= t.outdated {
		return
	}
	t.run++
	fast := t.open() || t.perSecond() > fastPace
	switch {
	case fast && t.run < longRun:
		return
	case fast:
		t.mayRun = false
		t.pace = pace{}
	case t.mayRun && t.stuck(now): // a shared limit would have let a call pass by now
		t.openUp(now)
		return
	}
	t.pace.refused(call, latest, o.Error, 0, now)
}

// waitAlone returns the outcome of a refusal that concerns only the event's aggregate.
func waitAlone(r *record, o *dispatch.Outcome, now time.Time) *dispatch.Outcome {
	delay := min(firstProbe<<min(r.waits, 16), longestWait)
	r.waits++
	return freeRetry(o, max(delay, o.Pause), now)
}

// refused records a refusal that concerns all events, and returns the outcome to record.
func (t *throttle) refused(call, latest Call, e Event, r *record, o *dispatch.Outcome, now time.Time) *dispatch.Outcome {
	if t.open() {
		t.doubts = 0 // passes of long ago say nothing about this limit
	}
	pause := subscriberPause(o)
	// A longer run of an overloaded receiver's refusals is left to the circuit breaker. A slower
	// pace would delay both the discovery of an outage and the recovery from it.
	outage := o.Overloaded && t.refusals >= sureFailures && t.perSecond() <= firstPace/2
	if !outage {
		t.charge(r, func() { t.pace.refused(call, latest, o.Error, pause, now) })
	}
	if pause > 0 {
		t.lastPaused = e.Aggregate
		t.othersPassed = false
	}
	switch {
	case o.Pause > 0:
		return freeRetry(o, o.Pause, now)
	case r.failures <= quickRepeats:
		return nil
	default:
		return freeRetry(o, longestProbe, now)
	}
}

// subscriberPause returns how long a refusal asks the whole subscriber to wait. The delay of an
// overloaded receiver is for one event.
func subscriberPause(o *dispatch.Outcome) time.Duration {
	if o.Scope != dispatch.ScopeRate {
		return 0
	}
	return o.Pause
}
