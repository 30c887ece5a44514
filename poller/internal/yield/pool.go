package yield

import (
	"slices"
	"time"
)

// Interval is how often the pool must be read while a window is open.
const Interval = 20 * time.Millisecond

const (
	// queuePerConnection is the number of waiters that keep a connection busy.
	queuePerConnection = 0.75
	// baseFactor is how many times as long as the service's own queue the whole queue may get.
	baseFactor = 5
	// maxWait is the longest wait, in seconds, that the base can justify.
	maxWait = 1
	// memory is how long the base holds, and about how long the evidence of a call counts.
	memory = 20 * time.Second
	// settleTime is the least time over which a short queue can be judged.
	settleTime = 100 * time.Millisecond
)

// Reading holds the statistics of a pool at one moment.
type Reading struct {
	At       time.Time
	Size     int           // the most connections that the pool can have
	Full     bool          // none of them is free
	Acquired int64         // the number of all acquisitions so far
	Waited   time.Duration // the sum of their waits
}

// round describes the pool between two readings. Durations are in seconds.
type round struct {
	Reading  // the second one
	length   float64
	acquired float64
	wait     float64 // the mean wait for a connection
	queue    float64 // the mean number of waiters
}

// ownQueue returns the length of the queue that keeps the pool busy.
func (r round) ownQueue() float64 { return queuePerConnection * float64(r.Size) }

// hasRoom reports whether the queue is much shorter than that.
func (r round) hasRoom() bool { return r.queue < r.ownQueue()/3 }

// Pool adjusts the windows of all subscribers that share a pool. The zero value is ready for use.
type Pool struct {
	last    Reading // zero while all windows are closed
	wasFull bool    // at the previous reading
	rate    float64 // acquisitions per second
	span    float64 // the time over which rate is averaged

	reducibleAt time.Time // when the windows could last have shortened the queue
	floorAt     time.Time // when they last could not
	floorQueue  float64   // the queue at that time
}

// Step adjusts the windows, after each has got its [Window.Record]. It reports whether any of them
// is still open.
func (p *Pool) Step(r Reading, windows []*Window) (open bool) {
	// A released connection looks idle until its waiter runs, so one reading proves no room.
	wasFull := p.wasFull
	p.wasFull = r.Full
	r.Full = r.Full || wasFull
	if p.last.At.IsZero() {
		p.last = r
	}
	now := round{Reading: r, length: r.At.Sub(p.last.At).Seconds(), acquired: float64(r.Acquired - p.last.Acquired)}
	// A pool reports a wait only when it ends. So a full pool tells nothing until it has handed out
	// its connections again.
	if now.length > 0 && (!r.Full || now.acquired > float64(r.Size)) {
		p.adjust(p.measure(now), windows)
	} else {
		for _, w := range windows {
			w.tryStuck(now)
		}
	}

	for _, w := range windows {
		w.followDemand(r.At)
		open = open || w.Limit() > 0
	}
	if !open {
		*p = Pool{}
	}
	return open
}

// measure ends the round, and derives its queue by Little's law.
func (p *Pool) measure(now round) round {
	now.wait = (now.Waited - p.last.Waited).Seconds() / max(1, now.acquired)
	p.span = p.span*max(0, 1-now.length/max(settleTime.Seconds(), 2*now.wait)) + now.length
	p.rate += (now.acquired - p.rate*now.length) / p.span
	now.queue = now.wait * p.rate
	p.last = now.Reading
	return now
}

func (p *Pool) adjust(now round, windows []*Window) {
	var yielding []*Window
	others := now.queue // the waiters that belong to no yielding subscriber
	for _, w := range windows {
		w.evidence.add(w.calls, now)
		if w.Yields() {
			yielding = append(yielding, w)
			others -= w.waiting(now)
		}
	}
	target := now.ownQueue() + min(baseFactor*p.base(now, windows, yielding), maxWait*p.rate)
	for _, w := range windows {
		switch {
		case w.limit > 0 && !w.calls.HeldBack && now.hasRoom():
			w.rest(now)
		case w.Yields():
			w.approach(max(0, target-max(0, others))/float64(len(yielding)), now)
		default:
			w.try(now, others > 2*target)
		}
		w.calls.Ended = Durations{}
	}
}

// base returns the length of the service's own queue. It is measured only at the floor, because a
// longer wait also makes more of the service's requests wait, and would so justify itself.
//
// The floor is where each subscriber that yields, or whose window is still on trial, runs one call.
func (p *Pool) base(now round, windows, yielding []*Window) float64 {
	reducible := slices.ContainsFunc(windows, func(w *Window) bool {
		return w.calls.Running > 1 && (w.Yields() || w.calls.HeldBack)
	})
	if reducible {
		p.reducibleAt = now.At
	} else if now.showsEffectOf(p.reducibleAt.Add(settleTime)) {
		p.floorAt = now.At
		for _, w := range windows {
			w.runningAtFloor = w.calls.Running
		}
	}
	if now.At.Sub(p.floorAt).Seconds() <= now.wait { // These waits began at the floor.
		p.floorQueue = now.queue
	}
	if now.At.Sub(p.floorAt) > memory {
		return 0
	}
	base := p.floorQueue - now.ownQueue() // which is within the noise
	for _, w := range yielding {
		base -= float64(w.runningAtFloor)
	}
	return max(0, base)
}

// showsEffectOf reports whether the waits of the round began after a change at the given time.
func (r round) showsEffectOf(change time.Time) bool { return r.At.Sub(change).Seconds() > 2*r.wait }
