package yield

import (
	"math"
	"time"
)

// Durations summarises the durations of calls, in seconds.
type Durations struct{ n, sum, squares float64 }

// Add adds a call.
func (d *Durations) Add(took time.Duration) {
	seconds := took.Seconds()
	d.merge(Durations{n: 1, sum: seconds, squares: seconds * seconds})
}

func (d *Durations) merge(other Durations) {
	d.n += other.n
	d.sum += other.sum
	d.squares += other.squares
}

const (
	// minCalls is the least number of calls from which a regression is computed.
	minCalls = 4
	// minSlope is the slope from which calls follow the pool's wait. A call with one query has the
	// slope 1, and a call without a query 0.
	minSlope = 0.5
	// significance is how many standard errors the slope must be above 0. It is high because the
	// test is repeated in every round, and a false result slows a subscriber.
	significance = 4
	// minExplained is the least share of the durations' variance that the wait must explain. The
	// first calls to end are the short ones, which looks like a slope if the wait is rising.
	minExplained = 0.3
	// minVariation is the least standard deviation of the wait, relative to its mean. A pause of
	// the process causes small changes of the wait, and lengthens all calls too.
	minVariation = 1.0 / 6
)

// evidence tells whether a subscriber's calls wait for the pool. It is a linear regression of their
// durations (y) on the pool's mean wait while they ran (x). Old calls fade out.
type evidence struct {
	n, x, y, xx, xy, yy float64 // the number of calls, and the sums over them

	// acquired and waited add up the pool's statistics for each running call.
	acquired, waited float64

	// waits is the slope if the calls follow the pool, and otherwise 0. It estimates how often a
	// call waits for a connection.
	waits float64
	// likely is true if the calls seem to follow the pool, even if its wait has hardly varied.
	likely bool
}

// duration predicts the duration of a call at the given wait.
func (e *evidence) duration(wait float64) float64 {
	const shortest = 1e-4
	return max(shortest, (e.y-e.waits*e.x)/e.n) + e.waits*wait
}

// waiting estimates how many of the running calls are in the pool's queue.
func (e *evidence) waiting(running int, wait float64) float64 {
	return float64(running) * e.waits * wait / e.duration(wait)
}

func (e *evidence) add(calls Calls, now round) {
	ended := calls.Ended
	alive := float64(calls.Running) + ended.n
	e.acquired += alive * now.acquired
	e.waited += alive * now.acquired * now.wait
	keep := math.Exp(-now.length / memory.Seconds())
	for _, sum := range [...]*float64{&e.n, &e.x, &e.y, &e.xx, &e.xy, &e.yy} {
		*sum *= keep
	}
	if ended.n == 0 {
		return
	}

	x := e.waited / max(1, e.acquired)
	e.acquired *= float64(calls.Running) / alive
	e.waited *= float64(calls.Running) / alive
	e.n += ended.n
	e.x += ended.n * x
	e.y += ended.sum
	e.xx += ended.n * x * x
	e.xy += ended.sum * x
	e.yy += ended.squares
	e.judge(calls.Running, now)
}

// judge sets waits. Yielding begins with strong evidence, and ends with a clearly lower slope.
func (e *evidence) judge(running int, now round) {
	meanX := e.x / e.n
	meanY := e.y / e.n
	varX := e.xx/e.n - meanX*meanX
	varY := e.yy/e.n - meanY*meanY
	if e.n < minCalls || varX <= 0 {
		return
	}
	slope := (e.xy/e.n - meanX*meanY) / varX
	standardError := math.Sqrt(max(0, varY/varX-slope*slope) / (e.n - 2))
	// If most calls skip the pool, as with a cache, the others can still be all that is running.
	required := minSlope * min(1, meanY/meanX)

	if e.waits > 0 && slope > required/2 {
		e.waits = slope
		return
	}
	e.waits = max(0, slope)
	significant := slope > max(required, significance*standardError)
	// Calls that have started together get longer with the time alone, so later ones must confirm.
	confirmed := e.n > 1.5*float64(running)
	// A receiver that slows down at the same time makes more calls wait than the queue has.
	fitsQueue := now.queue > 2*now.ownQueue() && e.waiting(running, now.wait) < 2*now.queue
	e.likely = significant && confirmed && fitsQueue

	varied := math.Sqrt(varX) > minVariation*meanX
	explained := slope*slope*varX > minExplained*varY || meanY < meanX
	if !e.likely || !varied || !explained {
		e.waits = 0
	}
}
