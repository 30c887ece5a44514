package readplan

import (
	"time"

	"github.com/jackc/pgx/v5/pgtype"

	"github.com/outbox/outbox/poller/internal/queue"
)

// Retries decides when one subscriber scans for due retries, and where the scan resumes.
//
// The scan advances through (next_retry_at, id), so that due rows that are already in memory or
// blocked are not read repeatedly. Its timer is set from the earliest future next_retry_at that the
// query reports, and from the failures that this worker writes.
type Retries struct {
	// AfterTime and AfterID are the position after which the scan resumes.
	AfterTime pgtype.Timestamptz
	AfterID   int64
	// Next is the time of the next scan. It is zero if no retry is known to be waiting.
	Next time.Time
	// SeenUntil is set while a scan is repeated as a precaution. It is the time that the previous
	// scan had reached. Up to there, the scan needs only the retries that nobody accounts for.
	SeenUntil pgtype.Timestamptz
	// SkipsReplays is true for a scan that needs only the events that have failed.
	SkipsReplays bool

	mayExist    bool      // there may be a retry, due or not, that blocks its aggregate
	restartedAt time.Time // when the scan was last restarted
	unchecked   bool      // no statement has looked for retries since then
	repeated    bool      // a poll has caused that restart, and retries have been due ever since
}

// Restart schedules an immediate scan from the beginning.
func (r *Retries) Restart(now time.Time) {
	*r = Retries{
		AfterTime:   pgtype.Timestamptz{InfinityModifier: pgtype.NegativeInfinity, Valid: true},
		Next:        now,
		mayExist:    true,
		restartedAt: now,
		unchecked:   true,
	}
}

// Overtake prepares r to find the retries that lie beyond the position of the scan slow.
func (r *Retries) Overtake(slow *Retries) {
	r.SkipsReplays = true
	if r.AfterTime.Time.Before(slow.AfterTime.Time) {
		r.AfterTime = slow.AfterTime
		r.AfterID = slow.AfterID
	}
}

// Unchecked reports whether the scan was restarted, and may still turn out to be unnecessary.
func (r *Retries) Unchecked() bool { return r.unchecked }

// RecordStored records whether the database has any retry, as [Stored] defines it. If it has none,
// that replaces a restarted scan.
func (r *Retries) RecordStored(now time.Time, exists bool) {
	if r.unchecked && !exists {
		r.RecordScan(now, DuePage{}, false)
	}
	r.unchecked = false
}

// None reports whether the subscriber is known to have no retries, so that fetches can skip the
// check for blocked events. That requires a scan from the beginning that found nothing, and no sign
// of a failure since. Dead letters count as retries only if the worker would not be notified when
// one is retried, as behind a pooler.
func (r *Retries) None() bool { return !r.mayExist }

// RecordFailures makes [Retries.None] false if seen is true, meaning that the caller has come
// across a retry or a dead letter.
func (r *Retries) RecordFailures(seen bool) { r.mayExist = r.mayExist || seen }

// Stored summarises a subscriber's retries in the database.
type Stored struct {
	Any     bool // there is a retry, or a dead letter that counts as one; see [Retries.None]
	Due     bool // at least one retry is due
	Scanned bool // none of those lies after the scan's position
}

// rescanInterval is how often the scan restarts while retries are due. Another process may have set
// a next_retry_at that lies before the scan's position.
const rescanInterval = time.Minute

// Poll schedules a scan if retries may have changed without a notification. The fetch loop calls it
// every second. idle means that no events are in memory, so few retries can be due and restarting
// the scan is cheap. But a waiting retry can block any number of due ones, so the scan is then
// restarted only once, after it has passed them all.
func (r *Retries) Poll(now time.Time, stored Stored, idle bool) {
	switch {
	case stored.Any != r.mayExist: // Only a scan from the beginning can prove that none is left.
		r.Restart(now)
	case !stored.Due:
		r.repeated = false
	case idle && (r.Next.IsZero() || stored.Scanned && !r.repeated), now.Sub(r.restartedAt) >= rescanInterval:
		reached := r.AfterTime
		r.Restart(now)
		r.SeenUntil = reached
		r.repeated = true
	case !stored.Scanned:
		r.Next = now
	}
}

// Due reports whether it is time to scan.
func (r *Retries) Due(now time.Time) bool { return !r.Next.IsZero() && !now.Before(r.Next) }

// RecordScan advances the position past page, and sets the timer. full means that the page reached
// its row limit, in which case the next scan is due immediately.
func (r *Retries) RecordScan(now time.Time, page DuePage, full bool) {
	r.unchecked = false
	fromStart := r.AfterTime.InfinityModifier == pgtype.NegativeInfinity
	r.mayExist = len(page.Rows) > 0 || page.HasWaiting || page.HasDead || !fromStart
	if n := len(page.Rows); n > 0 {
		r.AfterTime = page.Rows[n-1].At
		r.AfterID = page.Rows[n-1].ID
	}
	if !full {
		r.SeenUntil = pgtype.Timestamptz{}
	}
	switch {
	case full:
		r.Next = now
	case page.HasWaiting:
		r.Next = now.Add(page.NextIn)
	default:
		r.Next = time.Time{}
	}
}

// Expect schedules a scan for a new retry, and moves the position back if the scan would miss it.
// localDue is the due time by this process's clock. storedDue is the row's next_retry_at, or NULL
// if that is unknown.
func (r *Retries) Expect(localDue time.Time, storedDue pgtype.Timestamptz) {
	r.mayExist = true
	if r.Next.IsZero() || localDue.Before(r.Next) {
		r.Next = localDue
	}
	finite := storedDue.InfinityModifier == pgtype.Finite && r.AfterTime.InfinityModifier == pgtype.Finite
	if storedDue.Valid && finite && !storedDue.Time.After(r.AfterTime.Time) {
		r.AfterTime = pgtype.Timestamptz{Time: storedDue.Time.Add(-time.Microsecond), Valid: true}
		r.AfterID = 0
	}
}

// Due is one due retry.
type Due struct {
	ID        int64
	Aggregate queue.Aggregate
	At        pgtype.Timestamptz
	Replayed  bool // the event is replayed or resent, and has not failed since
}

// DuePage is the result of one scan for due retries.
type DuePage struct {
	Rows       []Due
	Omitted    int           // retries that were scanned, but are not in Rows
	NextIn     time.Duration // time until the next retry is due, if HasWaiting
	HasWaiting bool          // there are retries that are not yet due
	HasDead    bool          // dead letters exist, and could be retried without a notification
}
