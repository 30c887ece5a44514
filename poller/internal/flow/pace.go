package flow

import (
	"time"

	"golang.org/x/time/rate"
)

const (
	// In calls a second. A receiver that refuses everything gets probePace. Only one that takes a
	// call now and then can lower the pace further.
	leastPace = 0.75
	probePace = 1.0
	firstPace = 10.0
	fastPace  = 100.0
	// searchStep is how much each accepted call raises the pace during the search: sevenfold in a
	// second.
	searchStep = 2.0
	// refusalWeight is how many accepted calls make up for one refusal without a pause. So about
	// one call in nine is refused, and the receiver is never idle.
	refusalWeight = 8
	// pauseCut is the share of the pace that is left after a pause, and searchCut after a pause
	// that ends the search.
	pauseCut  = 0.9
	searchCut = 0.75
	// regain is the time after a pause in which the pace grows by a tenth. Then it grows ever
	// faster.
	regain = 8 * time.Second
	// calm is the time without a refusal after which calls are no longer spaced out.
	calm = time.Minute
	// closedAfter is how long a receiver may take nothing before operators see it as away.
	closedAfter = 10 * time.Second
	// stuckAfter is how long a receiver must refuse every call before the search starts over.
	stuckAfter = 2 * time.Second
)

// pace is an adaptive rate limit: it finds the rate that a receiver takes. The zero value is open.
//
//	open       No call was refused lately. Calls are not spaced out.
//	searching  The pace starts low and rises quickly, until a refusal follows an accepted call.
//	following  Each accepted call raises the pace a little, and each refusal lowers it. A refusal
//	           with a pause costs much time, so the pace then rises only slowly.
type pace struct {
	limiter    *rate.Limiter // of calls; nil: open
	searching  bool
	found      bool      // a search has ended
	recovering bool      // no call has been refused since an outage
	pauses     bool      // the latest refusal asked for a pause
	until      time.Time // the end of that pause, or the time of that refusal
	reason     string

	outdated                Call // calls up to this one say nothing about the present pace
	lastPassed, lastRefused Call // a batch counts once

	accepted     int // calls since the latest refusal
	refusals     int // in a row
	refusedSince time.Time
	closedSince  time.Time // refusedSince, once that has lasted for closedAfter
}

func (p *pace) open() bool { return p.limiter == nil }

// perSecond returns the pace, which must not be open.
func (p *pace) perSecond() float64 { return float64(p.limiter.Limit()) }

// wait returns the time until the next call may start.
func (p *pace) wait(now time.Time) time.Duration {
	if p.open() {
		return 0
	}
	return max(p.until.Sub(now), untilToken(p.limiter, now))
}

// search starts over at the first pace. latest is the latest call that has started.
func (p *pace) search(latest Call, now time.Time) {
	p.limiter = rate.NewLimiter(firstPace, 1)
	takeToken(p.limiter, now)
	p.searching = true
	p.outdated = latest
	if p.until.Before(now) {
		p.until = now
	}
}

// passed records an answer that is no refusal. It reports whether the answer says something about
// the present pace, which may be open afterwards.
func (p *pace) passed(call Call, now time.Time) (relevant bool) {
	if p.open() || call <= p.outdated || call == p.lastPassed {
		return false
	}
	p.lastPassed = call
	p.refusals = 0
	p.closedSince = time.Time{}
	p.accepted++
	current := p.perSecond()
	quiet := now.Sub(p.until)
	switch {
	case quiet > calm:
		*p = pace{}
	case current > fastPace && p.limiter.TokensAt(now) >= float64(p.limiter.Burst()):
		// The pace is not used up. If it rose further, many refusals would be needed to lower it.
	case p.searching:
		p.set(current+min(searchStep, current/4), now)
	case p.pauses:
		x := float64(quiet) / float64(regain)
		p.set(current+min(0.3*x*x/regain.Seconds(), step(current)), now)
	default:
		p.set(current+step(current), now)
	}
	return true
}

// refused records a refusal that concerns all events. pause is how long no call may start.
func (p *pace) refused(call, latest Call, reason string, pause time.Duration, now time.Time) {
	p.recovering = false
	p.reason = reason
	p.pauses = pause > 0
	if p.open() {
		p.search(latest, now)
		p.refusals = 1
		p.refusedSince = now
	} else {
		p.lower(call, latest, pause, now)
	}
	p.pause(pause, now)
}

// pause lets no call start for a time.
func (p *pace) pause(d time.Duration, now time.Time) {
	end := now.Add(d)
	if end.After(p.until) {
		p.until = end
	}
	if p.refusals == 0 {
		p.refusedSince = now
	}
	if p.until.Sub(p.refusedSince) >= closedAfter {
		p.closedSince = p.refusedSince
	}
}

// lower slows the pace after a refusal.
func (p *pace) lower(call, latest Call, pause time.Duration, now time.Time) {
	if call <= p.outdated || call == p.lastRefused {
		return
	}
	p.lastRefused = call
	if pause > 0 {
		p.outdated = latest
	}
	if p.refusals == 0 {
		p.refusedSince = now
	}
	next := p.perSecond()
	found := p.searching && p.refusals == 0
	switch {
	case pause == 0:
		next -= refusalWeight * step(next)
	case p.refusals > 0: // a call that followed a pause says nothing about the pace
	case found:
		next *= searchCut
	default:
		next *= pauseCut
	}
	// A quota has let only the accepted calls pass in about the time of a pause.
	if pause > 0 && !p.searching && p.accepted > 0 {
		next = min(next, max(next*searchCut/pauseCut, pauseCut*float64(p.accepted)/pause.Seconds()))
	}
	// A quota that has run out says nothing about the pace after it.
	stuck := next < probePace && p.stuck(now)
	p.searching = p.searching && !found || stuck
	p.found = p.found || found
	if p.refusals > 0 {
		next = max(next, min(p.perSecond(), probePace))
	}
	p.refusals++
	p.accepted = 0
	p.set(next, now)
}

// stuck reports whether the receiver has refused every call for a while.
func (p *pace) stuck(now time.Time) bool {
	return p.refusals > 0 && now.Sub(p.refusedSince) > stuckAfter
}

// step is how much an accepted call raises the pace: by 3 %, and by a third in a second at most.
func step(perSecond float64) float64 { return min(0.03*perSecond, 0.3) }

func (p *pace) set(perSecond float64, now time.Time) {
	perSecond = max(perSecond, leastPace)
	p.limiter.SetLimitAt(now, rate.Limit(perSecond))
	p.limiter.SetBurstAt(now, burst(perSecond))
}
