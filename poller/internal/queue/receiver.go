package queue

import (
	"time"

	"github.com/outbox/outbox/dispatch"
)

// receiver notices when a subscriber's receiver is away as a whole: it was unavailable several
// times in a row. Any other answer shows that it is there. Then failures do not count, and one
// event at a time finds out whether it is back. It is pure.
type receiver struct {
	failed     int                    // in a row, since it was unavailable
	aggregates map[Aggregate]struct{} // of those, up to awayAggregates
	away       bool
	pause      time.Duration // between two probes
	probeAt    time.Time
	probe      *Row // the event that finds out
}

// absence says since when a receiver is away, and what the last failure was.
type absence struct {
	Since  time.Time
	Reason string
}

const (
	// sureFailures is how many failures in a row show that a receiver is away if no event can be
	// the cause, and awayFailures how many if one can.
	sureFailures, awayFailures = 3, 10
	// awayAggregates is how many aggregates have to fail if the failures count as attempts.
	awayAggregates = 3
	firstProbe     = 250 * time.Millisecond
	longestPause   = time.Second
)

// takes reports whether an event may be handled now.
func (r *receiver) takes(now time.Time) bool {
	return !r.away || r.probe == nil && !now.Before(r.probeAt)
}

// ended takes in how an event was handled. It returns whether that counts as an attempt, and
// whether the receiver has gone away or come back.
func (r *receiver) ended(e *Row, o *dispatch.Outcome, now time.Time) (counts, changed bool) {
	switch {
	case r.away && r.probe != e: // it began before that was known
		return !o.Unavailable, false
	case !o.Unavailable:
		changed = r.away
		*r = receiver{}
		return true, changed
	case r.away:
		r.probe = nil
		r.pause = min(2*r.pause, longestPause)
		r.probeAt = now.Add(r.pause)
		return false, false
	}
	r.failed++
	if r.aggregates == nil {
		r.aggregates = make(map[Aggregate]struct{})
	}
	if len(r.aggregates) < awayAggregates {
		r.aggregates[e.Aggregate] = struct{}{}
	}
	if o.Surely && r.failed >= sureFailures || r.failed >= awayFailures && (o.Free || len(r.aggregates) >= awayAggregates) {
		r.away, r.pause, r.probeAt = true, firstProbe, now.Add(firstProbe)
	}
	return true, r.away
}
