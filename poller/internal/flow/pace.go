package flow

import (
	"math"
	"time"

	"golang.org/x/time/rate"
)

// pace is the adaptive rate limit. It starts low, and rises quickly until the first refusal. From
// then on each accepted call raises it a little, and each refusal lowers it.
type pace struct {
	*rate.Limiter
	slowStart bool
}

const (
	// These rates are in calls per second.
	minPace     = 1.0
	initialPace = 10.0

	// slowStartStep is the most that an accepted call adds to the pace during the slow start. It
	// compounds to about sevenfold growth per second.
	slowStartStep = 2.0
	// refusalWeight is the number of accepted calls that offset one refusal without a pause.
	refusalWeight = 10
	// Pauses are expensive. So a refusal with a pause lowers the pace by the share pauseCut, and the
	// pace then rises more slowly, by the factor pauseGrowth.
	pauseCut    = 0.15
	pauseGrowth = 0.13
)

func newPace(now time.Time) *pace {
	p := &pace{Limiter: rate.NewLimiter(initialPace, 1), slowStart: true}
	takeToken(p.Limiter, now)
	return p
}

func (p *pace) perSecond() float64 { return float64(p.Limit()) }

// step returns the amount that an accepted call adds to the pace. It is 1%, capped so that the pace
// grows by at most about a fifth per second.
func (p *pace) step() float64 { return min(0.01*p.perSecond(), 0.2) }

// raise records an accepted call. pauses is true if the receiver's refusals request a pause.
func (p *pace) raise(pauses bool, now time.Time) {
	switch {
	case p.slowStart:
		p.add(min(slowStartStep, p.perSecond()/4), now)
	case pauses:
		p.add(pauseGrowth*p.step(), now)
	default:
		p.add(p.step(), now)
	}
}

// lower records a refusal.
func (p *pace) lower(pauses bool, now time.Time) {
	switch {
	case !pauses:
		p.add(-refusalWeight*p.step(), now)
	case p.slowStart: // which overshoots
		p.add(-2*pauseCut*p.perSecond(), now)
	default:
		p.add(-pauseCut*p.perSecond(), now)
	}
}

func (p *pace) add(change float64, now time.Time) {
	perSecond := max(p.perSecond()+change, minPace)
	p.SetLimitAt(now, rate.Limit(perSecond))
	p.SetBurstAt(now, burst(perSecond))
}

// burst returns a token bucket size worth 10 ms of calls. At high rates, a timer cannot wake the
// caller for every single call.
func burst(perSecond float64) int { return int(min(math.Ceil(perSecond/100), math.MaxInt32)) }

// untilToken returns the time until l has a token. A nil limiter always has one.
func untilToken(l *rate.Limiter, now time.Time) time.Duration {
	if l == nil {
		return 0
	}
	missing := max(0, 1-l.TokensAt(now))
	seconds := missing / float64(l.Limit())
	return time.Duration(math.Ceil(seconds * float64(time.Second)))
}

// takeToken consumes a token if l has one, and reports whether the call is allowed.
func takeToken(l *rate.Limiter, now time.Time) bool { return l == nil || l.AllowN(now, 1) }
