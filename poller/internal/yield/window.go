package yield

import "time"

const (
	// atOnce is the limit with which a window opens if the pool has room.
	atOnce = 8
	// demandPeriod is how long a window remembers how many calls were wanted.
	demandPeriod = time.Second
	// hangFactor is how many times as long as usual calls must take to count as hanging.
	hangFactor = 4
	// lastingAfter is how long, in seconds, a reduction must hold calls back to be worth a report.
	lastingAfter = 3
)

// FirstLimit returns the limit with which a window opens.
func FirstLimit(r Reading) int {
	if r.Full {
		return 1
	}
	return atOnce
}

// Calls describes a subscriber's handler calls.
type Calls struct {
	Limit    int // the limit in force, or 0 if the window is closed
	Running  int
	HeldBack bool      // another call would start if the limit were higher
	Ended    Durations // of the calls that have ended since the last report
}

// Window is one subscriber's limit for concurrent calls. The zero value is closed.
type Window struct {
	limit    float64
	calls    Calls
	evidence evidence

	trial    trial
	dippedAt time.Time // see [Window.dip]

	runningAtFloor int       // see [Pool.base]
	yieldedAt      time.Time // when the subscriber last had to keep to its share
	silentFor      float64   // the seconds for which no call has ended, while the subscriber yields
	reducedFor     float64   // the seconds for which the subscriber has yielded and held calls back

	demand   int // the most calls that were wanted at once since demandAt
	demandAt time.Time
}

// Record takes the report for the next [Pool.Step]. A report with a limit opens a closed window.
func (w *Window) Record(calls Calls) {
	if w.limit == 0 {
		*w = Window{limit: float64(calls.Limit)}
	}
	w.trial.ended += calls.Ended.n
	calls.Ended.merge(w.calls.Ended)
	w.calls = calls
}

// Limit returns how many calls may run at once, or 0 if the window is closed.
func (w *Window) Limit() int { return int(w.limit + 0.5) }

// Reduced reports whether the subscriber has had to yield for seconds during this backlog.
func (w *Window) Reduced() bool { return w.reducedFor > lastingAfter }

// Yields reports whether the subscriber's calls are known to wait for the pool.
func (w *Window) Yields() bool { return w.evidence.waits > 0 }

// waiting estimates how many of the running calls are in the pool's queue.
func (w *Window) waiting(now round) float64 { return w.evidence.waiting(w.calls.Running, now.wait) }

// approach moves the limit to where share of the subscriber's calls are in the pool's queue. It
// spreads the change over half of a call's duration, because the effect takes time to show.
func (w *Window) approach(share float64, now round) {
	w.yieldedAt = now.At
	change := share - w.waiting(now)
	if now.hasRoom() { // The pool's capacity is unknown, and may be far away.
		change = max(change, w.limit/4)
	}
	if w.calls.HeldBack {
		w.reducedFor += now.length
	} else if change > 0 {
		return
	}
	duration := w.evidence.duration(now.wait)
	oneMore := float64(w.calls.Running + 1)
	w.limit = max(1, min(w.limit, oneMore)+min(1, 2*now.length/duration)*change)

	w.silentFor += now.length
	if w.calls.Ended.n > 0 {
		w.silentFor = 0
	}
	if w.silentFor > hangFactor*duration { // The running calls are not in the pool's queue.
		w.limit = max(w.limit, oneMore)
		w.silentFor = 0
	}
}

// rest applies while the pool has room and no call is held back. It prepares for a burst, and ends
// the yielding once the backlog is over.
func (w *Window) rest(now round) {
	w.limit = max(w.limit, float64(FirstLimit(now.Reading)))
	if w.Yields() && now.At.Sub(w.yieldedAt) > demandPeriod {
		*w = Window{limit: w.limit}
	}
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
	w.limit = min(w.limit, float64(max(atOnce, 2*w.demand)))
	if w.demand <= 1 {
		*w = Window{}
	}
	w.demand = wanted
	w.demandAt = now
}
