package schedule

import "time"

// congestion chooses the pause between two polls under load. It is pure.
//
// A short pause delivers sooner, and a long one leaves more of the server to publishers. That only
// matters while the server has no processor to spare, and no rate of events says when: it depends
// on the machine, and on its other work. The polls themselves say it. Like TCP Vegas, congestion
// takes the quickest round trip for the distance, and the rest of a round trip for time in a queue.
//
// The pause grows by a step after a poll that has queued, and shrinks by a step after any other. So
// it follows the median poll, and one stall, such as a checkpoint, hardly moves it.
type congestion struct {
	quickest time.Duration // round trip, of late
	pause    time.Duration
}

const (
	// longestPause bounds what congestion adds to the latency of an event.
	longestPause = 5 * time.Millisecond
	// pauseStep is the part of the pause by which it changes: about 25 polls lead from end to end.
	pauseStep = 8
	// quickestStep is the part by which the quickest round trip rises with each slower one, so that
	// a longer route or a dearer statement becomes normal within some hundred polls.
	quickestStep = 256
)

// pauseAfter takes in the round trip of a poll, and returns a pause of at least shortest.
func (c *congestion) pauseAfter(took, shortest time.Duration) time.Duration {
	if c.quickest == 0 {
		c.quickest = took
	}
	c.quickest = min(took, c.quickest+c.quickest/quickestStep)
	// After a longer pause a poll is slower even on an idle server: it has more rows, and colder
	// caches. That must not keep the pause long.
	tolerated := shortest/2 + c.pause/16
	if took-c.quickest > tolerated {
		c.pause += c.pause / pauseStep
	} else {
		c.pause -= c.pause / (pauseStep + 1)
	}
	c.pause = max(shortest, min(c.pause, longestPause))
	return c.pause
}
