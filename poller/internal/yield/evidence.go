package yield

import (
	"math"
	"time"
)

const (
	// memory is about how long the evidence of a call counts.
	memory = 20 * time.Second
	// minSlope is the slope from which calls follow the pool's wait. A call with one query has the
	// slope 1, and a call without a query 0.
	minSlope = 0.5
	// stayT, earlyT and certainT say how many standard errors a slope must be above 0. The last is
	// high because the test is repeated in every round, and a false result slows a subscriber.
	stayT    = 1.5
	earlyT   = 2
	certainT = 6
	// minVariance is the least variance of the wait, relative to its squared mean. A pause of the
	// process causes small changes of the wait, and lengthens all calls too.
	minVariance = 0.005
)

// regression holds the sums for a linear regression of y on x.
type regression struct{ n, x, y, xx, xy, yy float64 }

// merge adds the points of other, after it has multiplied the weight of its own by keep.
func (r *regression) merge(keep float64, other regression) {
	r.n = keep*r.n + other.n
	r.x = keep*r.x + other.x
	r.y = keep*r.y + other.y
	r.xx = keep*r.xx + other.xx
	r.xy = keep*r.xy + other.xy
	r.yy = keep*r.yy + other.yy
}

// slope returns the slope, and its ratio to its standard error. Both are 0 without enough points.
func (r regression) slope() (slope, t float64) {
	varX := r.xx - r.x*r.x/r.n
	varY := r.yy - r.y*r.y/r.n
	if r.n < FirstLimit/2 || varX <= 0 {
		return 0, 0
	}
	slope = (r.xy - r.x*r.y/r.n) / varX
	return slope, slope / math.Sqrt(max(0, varY/varX-slope*slope)/(r.n-2))
}

// Durations summarises the durations of calls (y), in seconds, by the number of running calls (x).
type Durations struct{ regression }

// Add adds a call. running is the number of the subscriber's calls just after it had started.
func (d *Durations) Add(took time.Duration, running int) {
	x := float64(running)
	y := took.Seconds()
	d.merge(1, regression{n: 1, x: x, y: y, xx: x * x, xy: x * y, yy: y * y})
}

// evidence tells whether a subscriber's calls wait for the pool. Old calls fade out.
type evidence struct {
	byWait  regression // the durations by the pool's mean wait while the calls ran
	byCalls regression // the durations by the number of running calls

	// waited is the integral of the pool's wait over the span in which the running calls have run.
	waited, span float64
	// waits estimates how often a call waits for a connection. It is 0 if the calls do not.
	waits float64
	// suspect is true if the calls follow the wait closely, even if they are still too few.
	suspect bool
}

func (e *evidence) add(calls Calls, now round) {
	e.span += now.length.Seconds()
	e.waited += now.length.Seconds() * now.wait
	ended := calls.Ended.regression
	keep := math.Exp(-float64(now.length) / float64(memory))
	e.byCalls.merge(keep, ended)
	if ended.n == 0 || e.span == 0 {
		e.byWait.merge(keep, regression{})
		return
	}

	// Calls that are shorter than the span have seen only its end.
	x := now.wait + (e.waited/e.span-now.wait)*min(1, ended.y/ended.n/e.span)
	e.byWait.merge(keep, regression{n: ended.n, x: ended.n * x, y: ended.y, xx: ended.n * x * x, xy: x * ended.y, yy: ended.yy})
	stillRunning := float64(calls.Running) / (float64(calls.Running) + ended.n)
	e.span *= stillRunning
	e.waited *= stillRunning
	e.judge()
}

// judge sets waits. A subscriber that yields hardly varies the wait, so it stays on less evidence.
func (e *evidence) judge() {
	r := e.byWait
	slope, t := r.slope()
	_, tByCalls := e.byCalls.slope()
	// If most calls skip the pool, as with a cache, the others can still be all that is running.
	required := minSlope * min(1, r.y/r.x)
	varied := r.xx*r.n > (1+minVariance)*r.x*r.x
	// A call cannot wait for longer than it takes. The pool reports late, which can double a slope.
	plausible := slope > required && slope*r.x < 2*r.y && varied
	e.suspect = plausible && t > certainT
	// Of calls that start together, the short ones end first. That looks like a slope while the
	// wait rises, so either later calls or the order of the starts must confirm it.
	begins := e.suspect && r.n > 2*FirstLimit || plausible && t > earlyT && tByCalls > earlyT
	stays := e.waits > 0 && (slope > required/2 && t > stayT || slope > 0 && tByCalls > earlyT)
	e.waits = 0
	if begins || stays {
		e.waits = slope
	}
}
