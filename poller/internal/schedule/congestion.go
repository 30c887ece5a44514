package schedule

import "time"

// congestion chooses the interval between polls under load.
//
// A short interval lowers latency, and a long one leaves more CPU to the publishers. The latter
// matters only while the server is saturated. The event rate does not reveal saturation, because
// the server's capacity depends on its hardware and its other work. So, like TCP Vegas, congestion
// treats the fastest round trip as the baseline, and anything above it as queueing delay.
//
// The interval grows by a step after a delayed poll, and shrinks by a step after any other. It
// therefore follows the median poll, and a single stall hardly affects it.
type congestion struct {
	baseline time.Duration // the fastest recent round trip
	interval time.Duration
}

const (
	// maxCongestedInterval limits the latency that congestion control adds to an event.
	maxCongestedInterval = 5 * time.Millisecond
	// intervalDivisor sets the step to an eighth of the interval. About 25 steps lead from the
	// shortest interval to the longest.
	intervalDivisor = 8
	// baselineDivisor lets the baseline rise by 1/256 with each slower poll. A longer network route
	// or a costlier query thus becomes the new normal within a few hundred polls.
	baselineDivisor = 256
)

// nextInterval records that a poll took the given time, and returns the wait before the next one.
// The result is at least shortest.
func (c *congestion) nextInterval(took, shortest time.Duration) time.Duration {
	if c.baseline == 0 {
		c.baseline = took
	}
	c.baseline = min(took, c.baseline+c.baseline/baselineDivisor)
	// After a longer wait, a poll is slower even on an idle server, because it returns more rows
	// and finds colder caches. Tolerate that, or the interval would never shrink again.
	tolerated := shortest/2 + c.interval/16
	if took-c.baseline > tolerated {
		c.interval += c.interval / intervalDivisor
	} else {
		c.interval -= c.interval / (intervalDivisor + 1)
	}
	c.interval = max(shortest, min(c.interval, maxCongestedInterval))
	return c.interval
}
