package yield

import "time"

// Interval is how often the pool must be read while a window is open.
const Interval = 20 * time.Millisecond

// queuePerConnection is the number of waiters that keep a connection busy.
const queuePerConnection = 0.4

// Reading holds the statistics of a pool at one moment.
type Reading struct {
	At       time.Time
	Size     int           // the most connections that the pool can have
	Full     bool          // none of them is free
	Acquired int64         // the number of all successful acquisitions so far
	Waited   time.Duration // the sum of their waits
}

// round describes the pool between two readings.
type round struct {
	at       time.Time
	length   time.Duration
	acquired float64
	// wait is the mean wait for a connection, in seconds. A pool reports a wait only when it ends,
	// so a full pool that has handed out no connection keeps its previous value.
	wait float64
	// roomFor is how long the pool has had room, and stuckFor how long it has served nobody.
	roomFor, stuckFor time.Duration
	// share is the number of waiters that each subscriber may have if it yields.
	share float64
}

// Pool adjusts the windows of all subscribers that share a pool. The zero value is ready for use.
type Pool struct {
	last  Reading // zero while all windows are closed
	round round
}

// Step adjusts the windows, after each has got its [Window.Record]. It reports whether any of them
// is still open.
func (p *Pool) Step(r Reading, windows []*Window) (open bool) {
	now := p.measure(r)
	var yielding float64
	for _, w := range windows {
		w.evidence.add(w.calls, now)
		if w.Yields() {
			yielding++
		}
	}
	now.share = queuePerConnection * float64(r.Size) / max(1, yielding)

	for _, w := range windows {
		if w.limit > 0 {
			w.adjust(now)
			w.followDemand(now.at)
		}
		open = open || w.limit > 0
	}
	if !open {
		*p = Pool{}
	}
	return open
}

// measure returns the round that ends with r.
func (p *Pool) measure(r Reading) round {
	if p.last.At.IsZero() {
		p.last = r
	}
	now := &p.round
	now.at = r.At
	now.length = r.At.Sub(p.last.At)
	now.acquired = float64(r.Acquired - p.last.Acquired)
	now.roomFor += now.length
	now.stuckFor += now.length
	if now.acquired > 0 || !r.Full {
		now.wait = (r.Waited - p.last.Waited).Seconds() / max(1, now.acquired)
		now.stuckFor = 0
	}
	// A released connection looks idle until its waiter runs, and that is often just when the pool
	// is read. So room takes two readings, and far fewer waiters than keep the pool busy.
	waiters := now.acquired * now.wait / max(now.length, Interval).Seconds()
	if r.Full || p.last.Full || waiters > queuePerConnection*float64(r.Size)/3 {
		now.roomFor = 0
	}
	p.last = r
	return *now
}
