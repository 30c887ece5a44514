package flow

import (
	"slices"
	"time"

	"github.com/outbox/outbox/dispatch"
)

const (
	// downAggregates is how many aggregates must fail, with no other answer in between, before the
	// receiver gets the blame.
	downAggregates = 3
	// sureFailures is how many failures in a row open the breaker if no event can be their cause,
	// and awayFailures how many if one can.
	sureFailures = 3
	awayFailures = 10

	firstProbe   = 250 * time.Millisecond
	longestProbe = time.Second // between two probes
)

// breaker is the circuit breaker of one receiver.
//
//	closed  Calls pass. Failures with no other answer in between form a streak. The failures of
//	        suspects (see [history]) are left out.
//	open    The receiver is away. One probe at a time finds out whether it is back. If it rejects
//	        events one by one (dispatch.PerhapsBlocked), each new event is tried too.
type breaker struct {
	streak     int
	aggregates [][16]byte // of the streak, up to downAggregates
	counted    []failure  // the latest attempt of each event that has counted during the streak
	changed    Call       // the latest call that started before the breaker opened or closed
	returns    int        // how often it has closed

	open    bool
	since   time.Time
	reason  string
	until   time.Time // when the receiver expects to be back, by its latest failure
	sure    bool      // no event can have caused the latest failure
	rejects bool      // the latest failure was a rejection
	pause   time.Duration
	probeAt time.Time
	probe   Call // under way; 0: none
}

// Recall names an event that waits on the retry ladder through the receiver's fault. The event is
// to be made due if it still waits with so many failures. Its attempt stays: retry_count never
// falls.
type Recall struct {
	ID       int64
	Failures int32
}

// failure is an attempt that counted before the outage was known.
type failure struct {
	Recall
	dueAt time.Time // by the retry ladder
}

// down reports whether the receiver gets the blame for failures that an event could cause too.
func (b *breaker) down() bool { return b.open || len(b.aggregates) == downAggregates }

// permit returns which call may start while the breaker is open.
func (b *breaker) permit(now time.Time) (p Permit, later time.Time) {
	if b.probe == 0 {
		if !now.Before(b.probeAt) {
			return Probe, later
		}
		later = b.probeAt
	}
	if b.rejects {
		return Untried, later
	}
	return None, later
}

// answered records an outcome which shows that the receiver was there. It reports whether that
// closes the breaker.
func (b *breaker) answered(call, latest Call) (closed bool) {
	b.endStreak()
	if !b.open || call <= b.changed {
		return false
	}
	b.open = false
	b.probe = 0
	b.changed = latest
	b.returns++
	return true
}

func (b *breaker) endStreak() {
	b.streak = 0
	b.aggregates = nil
	b.counted = nil
}

// failed records a failure that the receiver may have caused. If that opens the breaker, it returns
// the attempts that have counted during the streak.
func (b *breaker) failed(call, latest Call, e Event, o *dispatch.Outcome, now time.Time) (counted []failure) {
	switch {
	case !b.open:
		if !b.extendStreak(e, o) {
			return nil
		}
		counted = b.counted
		b.endStreak()
		b.open = true
		b.since = now
		b.changed = latest
		b.scheduleProbe(firstProbe, now)
	case call == b.probe:
		b.scheduleProbe(min(2*b.pause, longestProbe), now)
	}
	b.reason = o.Error
	b.until = now.Add(o.Pause)
	b.sure = o.Surely
	b.rejects = o.Scope == dispatch.ScopeDestination
	return counted
}

func (b *breaker) scheduleProbe(pause time.Duration, now time.Time) {
	b.probe = 0
	b.pause = pause
	b.probeAt = now.Add(pause)
}

// extendStreak reports whether the streak is long enough to open the breaker. One or two aggregates
// whose attempts count never open it, so that their events end as dead letters.
func (b *breaker) extendStreak(e Event, o *dispatch.Outcome) (complete bool) {
	b.streak++
	if !b.down() && !slices.Contains(b.aggregates, e.Aggregate) {
		b.aggregates = append(b.aggregates, e.Aggregate)
	}
	if o.Surely {
		return b.streak >= sureFailures
	}
	return b.streak >= awayFailures && (o.Free || b.down())
}

// noteCounted remembers an attempt that has counted, in case the streak turns out to be an outage.
func (b *breaker) noteCounted(e Event, dueAt time.Time) {
	b.counted = slices.DeleteFunc(b.counted, func(f failure) bool { return f.ID == e.ID })
	if len(b.counted) == awayFailures { // only events without order can be so many
		b.counted = b.counted[1:]
	}
	b.counted = append(b.counted, failure{Recall{e.ID, e.Failures + 1}, dueAt})
}
