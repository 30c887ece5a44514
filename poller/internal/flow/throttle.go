package flow

import (
	"time"

	"golang.org/x/time/rate"

	"github.com/outbox/outbox/dispatch"
)

const (
	firstPace, leastPace = 10.0, 1.0 // calls a second
	// searchStep is how much each accepted call raises the pace during the search: sevenfold in a
	// second.
	searchStep = 2.0
	// refusalWeight is how many accepted calls make up for one refusal without a pause. So about one
	// call in eight is refused, and the receiver is never idle.
	refusalWeight = 7
	// pauseCut is the share of the pace that is left after a pause, and searchCut after a pause that
	// ends the search.
	pauseCut, searchCut = 0.9, 0.75
	// regain is the time after a pause in which the pace grows by a tenth. Then it grows ever faster.
	regain = 8 * time.Second
	// calm is the time without a refusal after which calls are no longer spaced out.
	calm = time.Minute
	// closedAfter is how long a receiver may take nothing before operators see it as away.
	closedAfter = 10 * time.Second
	// stuckAfter is how long a receiver may refuse every call before other events go first.
	stuckAfter = 2 * time.Second
	// quickRepeats is how often a refused event goes back to its queue before it waits by itself.
	quickRepeats = 4
)

// throttle finds the rate that a receiver takes.
//
//	open       No call was refused lately. Calls are not spaced out.
//	searching  The pace starts low and rises quickly, until a refusal follows an accepted call.
//	following  Each accepted call raises the pace a little, and each refusal lowers it. A refusal
//	           with a pause costs much time, so the pace then rises only slowly.
type throttle struct {
	pace      *rate.Limiter // of calls; nil: open
	searching bool
	pauses    bool      // the latest refusal asked for a pause
	until     time.Time // the end of that pause, or the time of that refusal
	reason    string

	outdated                Call // calls up to this one say nothing about the present pace
	lastPassed, lastRefused Call // a batch counts once

	accepted     int // calls since the latest refusal
	refusals     int // in a row
	refusedSince time.Time
	closedSince  time.Time     // refusedSince, once that has lasted for closedAfter
	repeats      map[int64]int // refusals of each event
}

// wait returns the time until the next call may start.
func (t *throttle) wait(now time.Time) time.Duration {
	if t.pace == nil {
		return 0
	}
	return max(t.until.Sub(now), untilToken(t.pace, now))
}

// passed takes in an answer that is no refusal.
func (t *throttle) passed(call Call, e Event, now time.Time) {
	if t.pace == nil {
		return
	}
	delete(t.repeats, e.ID)
	if call <= t.outdated || call == t.lastPassed {
		return
	}
	t.lastPassed, t.refusals, t.closedSince = call, 0, time.Time{}
	t.accepted++
	switch pace, quiet := float64(t.pace.Limit()), now.Sub(t.until); {
	case quiet > calm:
		*t = throttle{}
	case t.searching:
		t.set(pace+min(searchStep, pace/4), now)
	case t.pauses:
		x := float64(quiet) / float64(regain)
		t.set(pace+min(0.3*x*x/regain.Seconds(), step(pace)), now)
	default:
		t.set(pace+step(pace), now)
	}
}

// refused takes in a refusal, and returns the outcome to record.
func (t *throttle) refused(call, latest Call, e Event, o *dispatch.Outcome, now time.Time) *dispatch.Outcome {
	if t.refusals == 0 {
		t.refusedSince = now
	}
	t.reason, t.pauses = o.Error, o.Pause > 0
	switch {
	case t.pace == nil:
		t.pace, t.searching, t.outdated, t.refusals = rate.NewLimiter(firstPace, 1), true, latest, 1
		takeToken(t.pace, now)
	case call > t.outdated && call != t.lastRefused:
		t.lastRefused = call
		t.slowDown(o.Pause, now)
	}
	if end := now.Add(o.Pause); end.After(t.until) {
		t.until = end
	}
	if t.until.Sub(t.refusedSince) >= closedAfter {
		t.closedSince = t.refusedSince
	}
	if t.pauses {
		t.outdated = latest
		retry := freeRetry(o.Error, o.Pause, now)
		retry.Scope, retry.Pause = dispatch.ScopeRate, o.Pause
		return retry
	}
	n := t.repeats[e.ID]
	remember(&t.repeats, e.ID, n+1)
	if n < quickRepeats {
		return nil
	}
	// The limit may be that of one customer, whose events must not use up the calls of all.
	return freeRetry(o.Error, firstProbe<<min(n-quickRepeats, 7), now)
}

func (t *throttle) slowDown(pause time.Duration, now time.Time) {
	pace := float64(t.pace.Limit())
	found := t.searching && t.refusals == 0
	switch {
	case !t.pauses:
		pace -= refusalWeight * step(pace)
	case found:
		pace *= searchCut
	default:
		pace *= pauseCut
	}
	if t.pauses && !t.searching && t.accepted > 0 { // a quota has let only so many calls pass in about the time of a pause
		pace = min(pace, max(pace*searchCut/pauseCut, pauseCut*float64(t.accepted)/pause.Seconds()))
	}
	t.refusals, t.accepted = t.refusals+1, 0
	// A quota that has run out says nothing about the pace after it.
	t.searching = t.searching && !found || pace < leastPace && now.Sub(t.refusedSince) > stuckAfter
	t.set(pace, now)
}

// step is how much an accepted call raises the pace: by 3 %, and by a third in a second at most.
func step(pace float64) float64 { return min(0.03*pace, 0.3) }

func (t *throttle) set(pace float64, now time.Time) {
	pace = max(pace, leastPace)
	t.pace.SetLimitAt(now, rate.Limit(pace))
	t.pace.SetBurstAt(now, burst(pace))
}
