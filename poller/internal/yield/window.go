package yield

import (
	"math"
	"time"
)

const (
	// FirstLimit is the limit with which a window opens.
	FirstLimit = 8
	// minTrial is the least duration of a trial. Quick calls need several readings for evidence.
	minTrial = 8 * Interval
	// demandPeriod is how long a window remembers how many calls were wanted.
	demandPeriod = time.Second
	// hangFactor is how many times as long as usual calls must take to count as hanging.
	hangFactor = 4
	// lastingAfter is how long a reduction must hold calls back to be worth a report.
	lastingAfter = 3 * time.Second
)

// Calls describes a subscriber's handler calls.
type Calls struct {
	Limit    int // the limit in force, or 0 if the window is closed
	Running  int
	HeldBack bool      // another call would start if the limit were higher
	Ended    Durations // of the calls that have ended since the last report
	Failed   int       // how many of those have failed
}

// Window is one subscriber's limit for concurrent calls. The zero value is closed.
type Window struct {
	limit    float64
	calls    Calls
	evidence evidence

	trial float64 // the number of calls that must succeed before the trial ends
	gain  float64 // the slots that a success adds; rises by 1 with each window of successes

	age        time.Duration // since the window has opened
	silentFor  time.Duration // for which no call has ended
	reducedFor time.Duration // for which the subscriber has yielded and held calls back

	demand   int // the most calls that were wanted at once since demandAt
	demandAt time.Time
}

// Record takes the report for the next [Pool.Step]. A report with a limit opens a closed window.
func (w *Window) Record(calls Calls) {
	if w.limit == 0 {
		*w = Window{limit: float64(calls.Limit), trial: float64(calls.Limit), gain: 1}
	}
	w.calls = calls
}

// Limit returns how many calls may run at once, or 0 if the window is closed.
func (w *Window) Limit() int { return int(w.limit + 0.5) }

// Reduced reports whether the subscriber has had to yield for seconds during this backlog.
func (w *Window) Reduced() bool { return w.reducedFor > lastingAfter }

// Yields reports whether the subscriber's calls are known to wait for the pool.
func (w *Window) Yields() bool { return w.evidence.waits > 0 }

// adjust applies the rules 2 to 4 of the package comment.
func (w *Window) adjust(now round) {
	if now.roomFor > demandPeriod && w.Yields() { // The backlog is over, but live events go on.
		*w = Window{limit: max(w.limit, FirstLimit), calls: w.calls}
	}
	ended := w.calls.Ended
	failed := float64(w.calls.Failed)
	succeeded := ended.n - failed
	w.trial -= succeeded
	w.age += now.length
	w.silentFor += now.length
	if ended.n > 0 {
		w.silentFor = 0
	}

	limit := w.limit
	switch {
	case w.Yields():
		limit = w.approach(now.share, now)
		w.gain = 0
		if w.calls.HeldBack {
			w.reducedFor += now.length
		}
	case now.roomFor > 0:
		limit *= 2
	case ended.y < ended.n*now.stuckFor.Seconds(): // These calls cannot have got a connection.
		limit += FirstLimit * succeeded
	case w.trial > 0 || w.age < minTrial || w.evidence.suspect:
		limit = min(limit, max(2, w.approach(0, now))) // One of the two may hang.
	default:
		w.gain = max(0, w.gain+(succeeded-failed)/limit)
		limit += w.gain * succeeded
	}
	if now.roomFor == 0 {
		limit -= failed
	}
	if w.hangs(now) {
		w.silentFor = 0
		limit = max(limit, float64(w.calls.Running+1))
	}
	if w.calls.HeldBack || limit < w.limit {
		w.limit = max(1, limit)
	}
}

// hangs reports whether a reduced window is taken up by calls that are not in the pool's queue.
func (w *Window) hangs(now round) bool {
	usual := w.evidence.byWait.y/w.evidence.byWait.n + now.wait
	if w.Yields() {
		return w.silentFor.Seconds() > hangFactor*usual && now.acquired > 0
	}
	return w.silentFor.Seconds() > hangFactor*usual && w.calls.Running < FirstLimit
}

// approach returns a limit that is closer to the one at which the subscriber has that many waiters
// in the pool's queue. Each ended call makes its part of the change, so the pace follows the calls.
func (w *Window) approach(waiters float64, now round) (limit float64) {
	ended := w.calls.Ended
	if ended.y == 0 {
		return w.limit
	}
	limit = min(w.limit, float64(w.calls.Running)+ended.n+1)
	waited := now.wait * max(1, math.Floor(w.evidence.waits))
	change := min(1, waiters/limit) - min(1, waited*ended.n/ended.y)
	if now.roomFor > 0 { // The pool's capacity is unknown, and may be far away.
		change = 1
	}
	return limit + change*min(ended.n, limit)
}

// followDemand keeps an unused limit from admitting a later burst, and closes an unused window.
func (w *Window) followDemand(now time.Time) {
	wanted := w.calls.Running
	if w.calls.HeldBack {
		wanted = w.Limit() + 1
	}
	w.demand = max(w.demand, wanted)
	if w.demandAt.IsZero() {
		w.demandAt = now
	}
	if now.Sub(w.demandAt) < demandPeriod {
		return
	}
	w.limit = min(w.limit, float64(max(FirstLimit, 2*w.demand)))
	if w.demand <= 1 {
		*w = Window{}
	}
	w.demand = wanted
	w.demandAt = now
}
