package readplan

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
	// byteTime is the time to convert and send a byte of JSON. A slow server needed 42 ns.
	byteTime = 50 * time.Nanosecond
	// maxJitter limits the delay that is attributed to the network.
	maxJitter = 500 * time.Microsecond
	// intervalDivisor sets the step to an eighth of the interval. About 25 steps lead from the
	// shortest interval to the longest.
	intervalDivisor = 8
	// baselineDivisor lets the baseline rise by 1/256 with each slower poll. A longer network route
	// or a costlier query thus becomes the new normal within a few hundred polls.
	baselineDivisor = 256
)

// nextInterval records a poll's duration and the size of its payloads, and returns the wait before
// the next poll. The result is at least shortest.
func (c *congestion) nextInterval(took time.Duration, bytes int, shortest time.Duration) time.Duration {
	if c.baseline == 0 {
		c.baseline = took
	}
	c.baseline = min(took, c.baseline+c.baseline/baselineDivisor)
	// After a longer wait, a poll is slower even on an idle server, because it returns more rows
	// and finds colder caches. Tolerate that, or the interval would never shrink again. A long
	// route also has more jitter, which says nothing about the server.
	tolerated := shortest/2 + c.interval/16 + min(c.travel(shortest)/4, maxJitter)
	// Sending payloads is work, and a longer wait would only bring more of them.
	tolerated += time.Duration(bytes) * byteTime
	if took-c.baseline > tolerated {
		c.interval += c.interval / intervalDivisor
	} else {
		c.interval -= c.interval / (intervalDivisor + 1)
	}
	c.interval = max(shortest, min(c.interval, maxCongestedInterval))
	return c.interval
}

// travel estimates the part of a poll that is spent on the network, while the server rests. The
// server's own part of an empty poll is less than shortest.
func (c *congestion) travel(shortest time.Duration) time.Duration {
	return max(0, c.baseline-shortest)
}
