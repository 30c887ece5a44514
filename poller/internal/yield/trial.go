package yield

import "time"

const (
	// maxGrowth is the largest factor of one trial.
	maxGrowth = 8
	// harmless is the factor by which a trial may lengthen the wait without slowing the next one.
	harmless = 1.25
	// longWait is the wait, in seconds, from which a trial lowers the limit instead of raising it.
	longWait = 0.25
	// maxWaits is how long a trial waits for calls to end, as a multiple of the pool's wait.
	maxWaits = 10
	// stuckAfter is the length, in seconds, from which a round that cannot end allows trials.
	stuckAfter = 0.1
)

// trial is the last change of the limit of a subscriber that is not known to yield. Trials take it
// to its full concurrency, and vary the pool's wait if its calls are the cause.
type trial struct {
	at     time.Time // zero before the first
	factor float64
	wait   float64 // the pool's wait at that time
	ended  float64 // the number of calls that have ended since
}

// try makes the next trial, if the last one has shown its effect. crowded is true if the queue is
// long, and neither the service nor the subscribers that yield explain that.
func (w *Window) try(now round, crowded bool) {
	last := &w.trial
	first := last.at.IsZero()
	if first && now.Full && w.limit > 1 { // The first eight calls may have filled the pool.
		last.at = now.At
		return
	}
	if w.evidence.likely && !w.calls.HeldBack && now.At.Sub(w.dippedAt) > memory {
		w.dip(now)
		return
	}
	// Calls that are quicker than the pool's wait cannot have waited for it.
	quick := last.ended >= w.limit && w.calls.Ended.sum < 0.75*now.wait*w.calls.Ended.n
	if !w.calls.HeldBack || !quick && !now.showsEffectOf(last.at) {
		return
	}

	suspected := crowded && !quick && !first
	waitHasGrown := !quick && !now.hasRoom() && now.wait > harmless*last.wait
	lower := suspected && now.wait > longWait && w.limit > 1
	factor := min(max(2, 2*last.factor), maxGrowth)
	awaitsCalls := last.ended < min(w.limit, atOnce) && now.At.Sub(last.at).Seconds() < maxWaits*now.wait
	switch {
	case suspected && (lower || waitHasGrown) && awaitsCalls:
		return
	case lower:
		factor = 0.25
	case waitHasGrown:
		factor = 2
	}
	w.limit = max(1, w.limit*factor)
	if now.hasRoom() {
		w.limit = max(w.limit, float64(FirstLimit(now.Reading)))
	}
	w.trial = trial{at: now.At, factor: factor, wait: now.wait}
}

// dip lowers the limit by a third for the duration of a call. A subscriber that runs all the calls
// that it wants would otherwise never vary the wait.
func (w *Window) dip(now round) {
	call := time.Duration(w.evidence.duration(now.wait) * float64(time.Second))
	w.limit = max(1, float64(w.calls.Running)*2/3)
	w.dippedAt = now.At
	w.trial = trial{at: now.At.Add(call), wait: now.wait}
}

// tryStuck replaces try while a full pool hardly moves. Calls that outnumber its acquisitions
// cannot have waited for it.
func (w *Window) tryStuck(now round) {
	if w.calls.HeldBack && now.length > stuckAfter && w.calls.Ended.n > now.acquired && !w.Yields() {
		w.limit *= 2
	}
}
