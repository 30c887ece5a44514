package flow

import (
	"slices"
	"time"

	"github.com/outbox/outbox/dispatch"
)

// breaker is the circuit breaker for one receiver, the system that a handler calls. It stops
// the calls during an outage, so that events do not use up their attempts.
//
//	closed  Calls are allowed. Consecutive failures form a streak, and a long streak opens the
//	        breaker. Events that keep failing while others succeed are ignored: see [history].
//	open    The receiver is unavailable. Probes test whether it has recovered. If it rejects
//	        individual events (dispatch.PerhapsBlocked), each new event is also tried once.
type breaker struct {
	streak     int              // number of consecutive failures
	aggregates [][16]byte       // distinct aggregates in the streak, at most downAggregates
	counted    []countedAttempt // each event's latest counted attempt in the streak
	staleUpTo  Call             // last call that started before the breaker opened or closed
	recoveries int              // number of times that the breaker has closed
	outages    int              // number of those times that ended an outage: see [breaker.outage]
	streakAt   time.Time        // time of the streak's first failure

	open       bool
	openedAt   time.Time
	failedAt   time.Time        // time of the latest failure
	last       dispatch.Outcome // that failure, while the breaker is open
	probeDelay time.Duration    // current backoff between probes
	probeAt    time.Time        // earliest start of the next probe
	probe      Call             // latest probe
}

const (
	// downAggregates is the number of distinct aggregates that must fail in one streak before the
	// receiver is considered down.
	downAggregates = 3
	// certainStreak is the number of consecutive failures that opens the breaker if only the
	// receiver can have caused them.
	certainStreak = 3
	// ambiguousStreak is the same threshold for failures that an event can also cause.
	ambiguousStreak = 10

	// The delay between probes doubles from minProbeDelay to maxProbeDelay. It starts so low that a
	// streak of random failures costs next to nothing.
	minProbeDelay = 250 * time.Microsecond
	maxProbeDelay = time.Second
	// probeTimeout is how long a probe without a response delays the next probe.
	probeTimeout = 5 * time.Second
	// minOutage is how long calls must fail before an open breaker is reported.
	minOutage = 250 * time.Millisecond
)

// Recall asks for an event's retry to be made due now, because its failure turned out to be
// part of an outage. It applies only if the event's retry_count still equals Failures. The
// attempt is not refunded, because retry_count never decreases.
type Recall struct {
	ID       int64
	Failures int32
}

// countedAttempt is an attempt that was charged to an event before an outage was detected.
type countedAttempt struct {
	Recall
	dueAt time.Time // time of the next attempt according to the retry policy
}

// down reports whether ambiguous failures are attributed to the receiver instead of their events.
func (b *breaker) down() bool { return b.open || len(b.aggregates) == downAggregates }

// outage reports whether the breaker is open, and the failures have lasted too long to be chance.
func (b *breaker) outage(now time.Time) bool { return b.open && now.Sub(b.streakAt) >= minOutage }

// brieflyOverloaded reports whether the latest failure of an open breaker is a 503 that came within
// unavailableAfter of the opening, and requests a shorter pause than that.
func (b *breaker) brieflyOverloaded() bool {
	return b.last.Overloaded && max(b.failedAt.Sub(b.openedAt), b.last.Pause) < unavailableAfter
}

// rejecting reports whether the latest failure rejected an individual event.
func (b *breaker) rejecting() bool { return b.last.Scope == dispatch.ScopeDestination }

// permit implements [Control.Permit] for an open breaker.
func (b *breaker) permit(now time.Time) (p Permit, later time.Time) {
	switch {
	case !now.Before(b.probeAt):
		return Probe, later
	case b.rejecting():
		return Untried, b.probeAt
	default:
		return None, b.probeAt
	}
}

// recordResponse records that the receiver has responded, which closes the breaker. Failures often
// return sooner than successes, so this includes calls that started before the breaker opened.
// latest is the most recently started call.
func (b *breaker) recordResponse(latest Call, now time.Time) {
	if b.down() && b.failedAt.Sub(b.streakAt) >= minOutage { // with few slots, it may not be open
		b.staleUpTo = latest
	}
	b.endStreak()
	if !b.open {
		return
	}
	if b.outage(now) {
		b.outages++
	}
	b.open = false
	b.staleUpTo = latest
	b.recoveries++
}

func (b *breaker) endStreak() {
	b.streak = 0
	b.aggregates = nil
	b.counted = nil
}

// recordFailure records a failure that the receiver may have caused. If the failure opens the
// breaker, it returns the attempts that were counted during the streak.
func (b *breaker) recordFailure(call, latest Call, e Event, o *dispatch.Outcome, now time.Time) (counted []countedAttempt) {
	b.failedAt = now
	switch {
	case !b.open:
		if b.streak == 0 {
			b.streakAt = now
		}
		shouldOpen := b.extendStreak(e, o)
		if !shouldOpen {
			return nil
		}
		counted = b.counted
		b.endStreak()
		b.open = true
		b.openedAt = now
		b.staleUpTo = latest
		b.scheduleProbe(minProbeDelay, now)
	case call == b.probe:
		b.scheduleProbe(min(2*b.probeDelay, maxProbeDelay), now)
	}
	b.last = *o
	return counted
}

func (b *breaker) scheduleProbe(delay time.Duration, now time.Time) {
	b.probeDelay = delay
	b.probeAt = now.Add(delay)
}

// extendStreak adds a failure to the streak, and reports whether the breaker should open. Failures
// that use up attempts never open the breaker if they affect only one or two aggregates, so that
// bad events can become dead letters.
func (b *breaker) extendStreak(e Event, o *dispatch.Outcome) (shouldOpen bool) {
	b.streak++
	if !b.down() && !slices.Contains(b.aggregates, e.Aggregate) {
		b.aggregates = append(b.aggregates, e.Aggregate)
	}
	if o.Surely {
		return b.streak >= certainStreak
	}
	return b.streak >= ambiguousStreak && (o.Free || b.down())
}

// recordCounted remembers a counted attempt, in case the streak turns out to be an outage.
func (b *breaker) recordCounted(e Event, dueAt time.Time) {
	b.counted = slices.DeleteFunc(b.counted, func(f countedAttempt) bool { return f.ID == e.ID })
	if len(b.counted) == ambiguousStreak { // reachable only without per-aggregate ordering
		b.counted = b.counted[1:]
	}
	recall := Recall{ID: e.ID, Failures: e.Failures + 1}
	b.counted = append(b.counted, countedAttempt{Recall: recall, dueAt: dueAt})
}
