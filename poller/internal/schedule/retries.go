package schedule

import (
	"time"

	"github.com/jackc/pgx/v5/pgtype"

	"github.com/outbox/outbox/poller/internal/queue"
)

// Retries knows when to look for due retries, and from where. It is pure.
//
// It keeps a forward position in (next_retry_at, id), so that due rows that are in flight or
// blocked are not read again and again. The timer comes from the query itself (the next
// next_retry_at that is still in the future) and from our own settlements.
type Retries struct {
	AfterTime pgtype.Timestamptz
	AfterID   int64
	Next      time.Time // zero: no retry is known to wait
	some      bool      // an event may be in retry, due or not, and hold back its aggregate
	started   time.Time // the last scan from the start
}

// FromStart is the state for a fresh owner: look at once, from the very start.
func (r *Retries) FromStart(now time.Time) {
	*r = Retries{AfterTime: pgtype.Timestamptz{InfinityModifier: pgtype.NegativeInfinity, Valid: true}, Next: now, some: true, started: now}
}

// None reports whether nothing can hold back an aggregate, by a look from the start that found
// nothing and all that has been taken in since. A dead letter counts only if the worker
// would not hear of its retry, as behind a pooler.
func (r *Retries) None() bool { return !r.some }

// Note takes in whether something shows that an event is in retry or dead.
func (r *Retries) Note(some bool) { r.some = r.some || some }

// Stored is what the database has of a subscriber's retries and dead letters.
type Stored struct{ Any, Due bool }

// rescanEvery is how often a scan starts over while events are due. Somebody may have given an
// event a time that lies before the position.
const rescanEvery = time.Minute

// Poll schedules a scan if somebody may have changed retries without a notification. The loop calls
// it each second. idle says that nothing is in flight, so that few events can be due.
func (r *Retries) Poll(now time.Time, stored Stored, idle bool) {
	switch {
	case stored.Any != r.some: // only a scan from the start can prove that none is left
		r.FromStart(now)
	case !stored.Due:
	case idle && r.Next.IsZero(), now.Sub(r.started) >= rescanEvery:
		r.FromStart(now)
	default:
		r.Next = now
	}
}

// Due reports whether it is time to look.
func (r *Retries) Due(now time.Time) bool { return !r.Next.IsZero() && !now.Before(r.Next) }

// Found takes in a look, of which the rows are passed to their lanes: fewer than asked for unless
// full. It sets the timer: at once if there may be more.
func (r *Retries) Found(now time.Time, d DuePage, full bool) {
	r.some = len(d.Rows) > 0 || d.Waits || d.Dead || r.AfterTime.InfinityModifier != pgtype.NegativeInfinity
	if n := len(d.Rows); n > 0 {
		r.AfterTime = d.Rows[n-1].At
		r.AfterID = d.Rows[n-1].ID
	}
	switch {
	case full:
		r.Next = now
	case d.Waits:
		r.Next = now.Add(d.NextIn)
	default:
		r.Next = time.Time{}
	}
}

// Expect takes in a retry that was settled, or found elsewhere: when it is due by this process's
// clock, and by the database's (not valid: unknown).
func (r *Retries) Expect(when time.Time, at pgtype.Timestamptz) {
	r.some = true
	if r.Next.IsZero() || when.Before(r.Next) {
		r.Next = when
	}
	if at.Valid && at.InfinityModifier == pgtype.Finite && r.AfterTime.InfinityModifier == pgtype.Finite && !at.Time.After(r.AfterTime.Time) {
		r.AfterTime = pgtype.Timestamptz{Time: at.Time.Add(-time.Microsecond), Valid: true}
		r.AfterID = 0
	}
}

// Due is one due retry.
type Due struct {
	ID        int64
	Aggregate queue.Aggregate
	At        pgtype.Timestamptz
}

// DuePage is what a look for due retries returns.
type DuePage struct {
	Rows   []Due
	NextIn time.Duration // until the next one that is not due, if one waits
	Waits  bool
	Dead   bool // there are dead letters, which can become retries unannounced
}
