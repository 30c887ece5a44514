package flow

import (
	"time"

	"golang.org/x/time/rate"
)

// pace is an adaptive rate limit that converges on the rate that a receiver accepts. It reacts to
// refusals: responses that ask for fewer calls, such as HTTP 429. A refusal may also request a
// pause, as with Retry-After. The zero value is unlimited.
//
//	unlimited  No call was refused recently.
//	searching  The pace starts low and rises quickly, until a refusal follows an accepted call.
//	following  Each accepted call raises the pace a little, and each refusal lowers it. Pauses
//	           are expensive, so the pace rises more slowly if the receiver requests them.
type pace struct {
	limiter     *rate.Limiter // nil while unlimited
	searching   bool
	converged   bool      // whether a search has completed
	recovering  bool      // whether an outage has ended and no call was refused since
	wantsPauses bool      // whether the latest refusal requested a pause
	pausedUntil time.Time // end of that pause; without one, the time of the refusal
	reason      string    // error text of the latest refusal

	// staleUpTo is the last call that started under an earlier pace. The results of calls up to it
	// do not adjust the current pace.
	staleUpTo Call
	// lastAccepted and lastRefused ensure that the events of a batch count as one call.
	lastAccepted, lastRefused Call

	accepted         int       // calls accepted since the latest refusal
	refusals         int       // number of consecutive refusals
	refusedSince     time.Time // start of those refusals
	unavailableSince time.Time // set to refusedSince once the refusals last for unavailableAfter
}

const (
	// These rates are in calls per second. A receiver that refuses every call is still called at
	// probePace. The pace falls to minPace only if the receiver accepts an occasional call.
	minPace     = 0.75
	probePace   = 1.0
	initialPace = 10.0
	fastPace    = 100.0

	// searchStep is the most that an accepted call adds to the pace during the search. It compounds
	// to about sevenfold growth per second.
	searchStep = 2.0
	// refusalWeight is the number of accepted calls that offset one refusal without a pause. In the
	// steady state about one call in nine is refused, so the receiver is never idle.
	refusalWeight = 8
	// A refusal with a pause multiplies the pace by pauseCut, or by searchCut if it ends the
	// search.
	pauseCut  = 0.9
	searchCut = 0.75

	// regainTime is the time in which the pace grows by a tenth after a pause. Growth accelerates
	// from there.
	regainTime = 8 * time.Second
	// liftAfter is the time without a refusal after which the limit is lifted.
	liftAfter = time.Minute
	// unavailableAfter is how long a receiver may accept no call before it is reported as
	// unavailable.
	unavailableAfter = 10 * time.Second
	// stuckAfter is how long a receiver must refuse every call before the search restarts.
	stuckAfter = 2 * time.Second
)

func (p *pace) unlimited() bool { return p.limiter == nil }

// perSecond returns the current limit. It must not be called while the pace is unlimited.
func (p *pace) perSecond() float64 { return float64(p.limiter.Limit()) }

// wait returns the time until the next call may start.
func (p *pace) wait(now time.Time) time.Duration {
	if p.unlimited() {
		return 0
	}
	return max(p.pausedUntil.Sub(now), untilToken(p.limiter, now))
}

// startSearch restarts the search at initialPace. latest is the most recently started call.
func (p *pace) startSearch(latest Call, now time.Time) {
	p.limiter = rate.NewLimiter(initialPace, 1)
	takeToken(p.limiter, now)
	p.searching = true
	p.staleUpTo = latest
	if p.pausedUntil.Before(now) {
		p.pausedUntil = now
	}
}

// recordAccepted raises the pace, or lifts the limit, after a call that was not refused. It returns
// false if it ignored the call, because there is no limit or the call is stale or already counted.
func (p *pace) recordAccepted(call Call, now time.Time) (relevant bool) {
	if p.unlimited() || call <= p.staleUpTo || call == p.lastAccepted {
		return false
	}
	p.lastAccepted = call
	p.refusals = 0
	p.unavailableSince = time.Time{}
	p.accepted++

	current := p.perSecond()
	sinceRefusal := now.Sub(p.pausedUntil)
	switch {
	case sinceRefusal > liftAfter:
		*p = pace{}
	case current > fastPace && p.limiter.TokensAt(now) >= float64(p.limiter.Burst()):
		// The limit is not the bottleneck, so do not raise it. A higher limit would take many
		// refusals to bring down again.
	case p.searching:
		p.set(current+min(searchStep, current/4), now)
	case p.wantsPauses:
		x := float64(sinceRefusal) / float64(regainTime)
		p.set(current+min(0.3*x*x/regainTime.Seconds(), step(current)), now)
	default:
		p.set(current+step(current), now)
	}
	return true
}

// recordRefusal starts or lowers the limit after a refusal that applies to all events. No call may
// start for the duration pause.
func (p *pace) recordRefusal(call, latest Call, reason string, pause time.Duration, now time.Time) {
	p.recovering = false
	p.reason = reason
	p.wantsPauses = pause > 0
	if p.unlimited() {
		p.startSearch(latest, now)
		p.refusals = 1
		p.refusedSince = now
	} else {
		p.lower(call, latest, pause, now)
	}
	p.pause(pause, now)
}

// pause prevents calls from starting for d. It never shortens a pause that is in effect.
func (p *pace) pause(d time.Duration, now time.Time) {
	end := now.Add(d)
	if end.After(p.pausedUntil) {
		p.pausedUntil = end
	}
	if p.refusals == 0 {
		p.refusedSince = now
	}
	if p.pausedUntil.Sub(p.refusedSince) >= unavailableAfter {
		p.unavailableSince = p.refusedSince
	}
}

// lower reduces the pace after a refusal.
func (p *pace) lower(call, latest Call, pause time.Duration, now time.Time) {
	if call <= p.staleUpTo || call == p.lastRefused {
		return
	}
	p.lastRefused = call
	if pause > 0 {
		p.staleUpTo = latest
	}
	if p.refusals == 0 {
		p.refusedSince = now
	}

	next := p.perSecond()
	endsSearch := p.searching && p.refusals == 0
	switch {
	case pause == 0:
		next -= refusalWeight * step(next)
	case p.refusals > 0: // a refusal right after a pause was not caused by the pace
	case endsSearch:
		next *= searchCut
	default:
		next *= pauseCut
	}
	// If the receiver has a quota per time window, the pause approximates the window, and the
	// accepted calls approximate the quota.
	if pause > 0 && !p.searching && p.accepted > 0 {
		quotaPace := pauseCut * float64(p.accepted) / pause.Seconds()
		deepestCut := next * searchCut / pauseCut
		next = min(next, max(deepestCut, quotaPace))
	}

	// A receiver that keeps refusing may have run out of quota. Its refusals say nothing about the
	// rate that it will accept once the quota is renewed, so search again.
	stuck := next < probePace && p.stuck(now)
	p.searching = (p.searching && !endsSearch) || stuck
	p.converged = p.converged || endsSearch
	if p.refusals > 0 {
		next = max(next, min(p.perSecond(), probePace))
	}
	p.refusals++
	p.accepted = 0
	p.set(next, now)
}

// stuck reports whether the receiver has refused every call for longer than stuckAfter.
func (p *pace) stuck(now time.Time) bool {
	return p.refusals > 0 && now.Sub(p.refusedSince) > stuckAfter
}

// step returns the amount that an accepted call adds to the pace. It is 3%, capped so that the pace
// grows by at most about a third per second.
func step(perSecond float64) float64 { return min(0.03*perSecond, 0.3) }

func (p *pace) set(perSecond float64, now time.Time) {
	perSecond = max(perSecond, minPace)
	p.limiter.SetLimitAt(now, rate.Limit(perSecond))
	p.limiter.SetBurstAt(now, burst(perSecond))
}
