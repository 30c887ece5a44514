package admin

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"math"
	"slices"
	"time"

	"github.com/jackc/pgx/v5"
	"github.com/rs/zerolog"

	"github.com/outbox/outbox/internal/lib/pause"
	"github.com/outbox/outbox/internal/lib/values"
	"github.com/outbox/outbox/internal/operate/actions"
	"github.com/outbox/outbox/internal/operate/archiving"
	"github.com/outbox/outbox/internal/operate/delivery"
	"github.com/outbox/outbox/internal/operate/transaction"
	"github.com/outbox/outbox/internal/pg/auditdb"
	"github.com/outbox/outbox/internal/pg/errtext"
	"github.com/outbox/outbox/internal/pg/eventsdb"
	"github.com/outbox/outbox/internal/pg/pagesize"
	"github.com/outbox/outbox/internal/pg/pgnames"
	"github.com/outbox/outbox/internal/pg/pgsession"
	"github.com/outbox/outbox/internal/pg/schema"
)

// maxRecentBatches is how many consecutive batches of recent events end an archive run. A batch
// with neither old nor recent events does not count, and does not reset the count.
const maxRecentBatches = 10

// maxSleepPerTx limits how long an archive run sleeps within one transaction. pg_repack has to wait
// for that transaction to end, and so does a connection pooler that is being paused.
const maxSleepPerTx = time.Second

// ArchiveOptions configures which events [Archive] deletes, and how fast. The zero value uses the
// defaults.
type ArchiveOptions struct {
	// Retention is how long events are kept after they were published. Defaults to 30 days.
	//
	// A number without a unit means nanoseconds. Archive rejects likely mistakes such as 30, but
	// accepts 1, and short times for tests such as time.Millisecond.
	Retention time.Duration
	// BatchSize is the number of rows per transaction. Defaults to 1,000.
	BatchSize int
	// Pause is the time to sleep between batches. Defaults to 100 ms. A negative value disables it.
	Pause time.Duration
	// Timeout limits each statement. After a timeout, the batch is retried with fewer rows.
	// Defaults to 30 seconds.
	Timeout time.Duration
	// Copy saves the events before they are deleted. If it is nil, no copy is made.
	Copy CopyFunc
	// Allow chooses which expired events may be deleted. If it is nil, all of them may.
	Allow AllowFunc
	// DryRun counts the events without deleting them.
	DryRun bool
}

// AllowFunc returns the subset of ids that [Archive] may delete, for example those that have a copy
// in a table of your own. The function may modify ids. Archive ignores any returned id that it did
// not offer.
//
// It runs inside the deleting transaction tx, while the events are locked. Like a
// [CopyFunc], it may take as long as it needs.
type AllowFunc func(ctx context.Context, tx pgx.Tx, ids []int64) ([]int64, error)

// Archived is the result of [Archive].
type Archived struct {
	// Events counts the deleted events, or in a dry run the events that would be deleted.
	Events int64
	// Withheld counts the expired events that have no copy in the audit table, or that
	// [ArchiveOptions].Allow did not allow to be deleted.
	Withheld int64
	// Waiting counts the events that have outlived the retention, but wait for a dropped type, a
	// standby or a missing subscriber. EndWaits has the shell commands that give them up.
	Waiting  int64
	EndWaits string
	// StoppedAt is the id of the last examined event if the run stopped early, on the assumption
	// that all later events are too recent. Otherwise it is nil.
	StoppedAt *int64
}

// Log writes the result as one log line. err is the error that [Archive] returned, and took is the
// duration of the run.
func (a Archived) Log(log zerolog.Logger, err error, took time.Duration) {
	line := log.Info()
	message := "archived"
	switch {
	case errors.Is(err, ErrArchiving):
		message = "archive_skipped"
	case errors.Is(err, context.Canceled): // Cancellation is deliberate, so it is not a failure.
		message = "archive_stopped"
	case err != nil:
		line = log.Error().Err(err)
		message = "archive_failed"
	case a.Withheld > 0, a.Waiting > 0:
		line = log.Warn()
		message = "archive_incomplete"
	}

	if a.Withheld > 0 {
		line = line.Int64("withheld", a.Withheld)
	}
	if a.Waiting > 0 {
		line = line.Int64("waiting", a.Waiting).Str("end_waits", a.EndWaits)
	}
	if a.StoppedAt != nil {
		line = line.Int64("stopped_at_id", *a.StoppedAt)
	}
	line.Int64("events", a.Events).Dur("took_ms", took).Msg(message)
}

func (o ArchiveOptions) withDefaults() (ArchiveOptions, error) {
	if o.Retention < 0 || o.BatchSize < 0 || o.Timeout < 0 {
		return o, errors.New("the retention, batch size and timeout must not be negative")
	}
	if err := values.CheckUnit("Retention", o.Retention); err != nil {
		return o, err
	}
	o.Retention = cmp.Or(o.Retention, archiving.DefaultRetention)
	o.BatchSize = cmp.Or(o.BatchSize, archiving.DefaultBatchSize)
	o.Pause = cmp.Or(o.Pause, archiving.DefaultPause)
	o.Timeout = cmp.Or(o.Timeout, archiving.DefaultTimeout)
	return o, nil
}

// ErrArchiving is returned by [Archive] while another archive run is active on the same outbox.
var ErrArchiving = errors.New("another archive is running")

// Archive deletes the events that were published longer ago than the retention. It never deletes an
// event that is dead, or that waits for a subscriber. While the table of package audit exists, it
// deletes only events that have a copy there, and fails if it may not read that table.
//
// It works in small transactions with pauses between them, and skips events that another session
// has locked. It can be cancelled at any time, and the next run continues the work. Even after an
// error, the result counts the events that were deleted.
//
// An advisory lock allows only one run at a time, and other runs return [ErrArchiving]. The lock is
// briefly released between transactions. If a second run acquires it then, the first run stops with
// ErrArchiving. A dry run needs no lock.
//
// Archive scans the events in id order. It stops after ten consecutive batches whose published
// events are all too recent. Old events that must be kept do not stop it. Finally it deletes
// the history of subscriptions that no remaining event depends on.
func Archive(ctx context.Context, db DB, o ArchiveOptions) (archived Archived, err error) {
	defer errtext.Wrap(&err, "archive")
	o, err = o.withDefaults()
	if err != nil {
		return archived, err
	}

	scan := archiveScan{after: math.MinInt64}
	err = transaction.Write(ctx, db, func(tx pgx.Tx, q *eventsdb.Queries) error {
		// During a restore, the rows that protect an undelivered event may not be loaded yet.
		if err := schema.CheckRestored(ctx, q); err != nil {
			return err
		}
		audit, err := auditdb.New(pgsession.Statements(tx)).Facts(ctx)
		scan.audited = audit.Ours
		if audit.Ours && !(audit.MayUse && audit.MaySelect) {
			return fmt.Errorf("only events with a copy in audit.events may be deleted, but the role may not read it: "+
				"as its owner, run GRANT USAGE ON SCHEMA audit TO %s; GRANT SELECT ON audit.events TO %[1]s", audit.Role)
		}
		return err
	})
	if err != nil {
		return archived, err
	}

	for !scan.done {
		batch, err := scan.step(ctx, db, o)
		archived.Events += batch.Events
		archived.Withheld += batch.Withheld
		archived.Waiting = scan.waits.Events
		archived.EndWaits = scan.waits.Commands()
		// After a statement timeout, try the same position again with a smaller batch.
		shrunk := scan.size.Record(err)
		if shrunk && ctx.Err() == nil {
			continue
		}
		if err != nil {
			return archived, err
		}
		scan.needsPause = batch.Events > 0 && !o.DryRun
	}

	if scan.recentBatches >= maxRecentBatches {
		archived.StoppedAt = &scan.after
	}
	if o.DryRun {
		return archived, nil
	}
	return archived, transaction.Write(ctx, db, func(_ pgx.Tx, q *eventsdb.Queries) error { return delivery.PruneHistory(ctx, q) })
}

// archiveScan is the state of one [Archive] run. published_at has no index, but events are
// published roughly in id order, so the run follows the primary key.
type archiveScan struct {
	after         int64          // the last id that was examined
	size          pagesize.Limit // the batch size, which shrinks after timeouts
	recentBatches int            // consecutive batches that were too recent to delete
	needsPause    bool           // the previous batch deleted events
	audited       bool           // the audit table exists
	waits         archiving.Waits
	done          bool
}

// step archives the next batch in one transaction. It sleeps first if the previous batch deleted
// events. The archive lock is transaction-scoped, so step sleeps inside a transaction to keep other
// runs out. A long sleep is split over several transactions.
func (s *archiveScan) step(ctx context.Context, db DB, o ArchiveOptions) (result Archived, err error) {
	var pauseLeft time.Duration
	if s.needsPause {
		pauseLeft = o.Pause
	}
	for ; pauseLeft > maxSleepPerTx; pauseLeft -= maxSleepPerTx {
		err := withArchiveLock(ctx, db, o, func(tx pgx.Tx, _ *eventsdb.Queries) error {
			return sleepInTx(ctx, db, tx, maxSleepPerTx)
		})
		if err != nil {
			return Archived{}, err
		}
	}

	var found eventsdb.ArchiveRangeRow
	size := s.size.Next(o.BatchSize)
	waits := s.waits // A batch that fails must not count.
	err = withArchiveLock(ctx, db, o, func(tx pgx.Tx, q *eventsdb.Queries) error {
		err := sleepInTx(ctx, db, tx, pauseLeft)
		if err != nil {
			return err
		}
		page := eventsdb.ArchiveRangeParams{
			OnlyLook:    o.DryRun,
			After:       s.after,
			RetentionUs: o.Retention.Microseconds(),
			PageSize:    int64(size),
		}
		found, err = q.ArchiveRange(ctx, page)
		if err != nil {
			return err
		}
		if int64(len(found.Expired)) < found.Scanned {
			err = waits.Add(ctx, q, eventsdb.ExpiredWaitsParams{After: s.after, RetentionUs: o.Retention.Microseconds(), PageSize: int64(size)})
		}
		if err != nil || len(found.Expired) == 0 {
			return err
		}
		result, err = s.archiveBatch(ctx, db, tx, page, found.Expired, o)
		return err
	})
	if err != nil {
		return Archived{}, err
	}
	s.waits = waits
	s.advance(found, size)
	return result, nil
}

// withArchiveLock runs fn in a transaction that holds the archive lock, or returns [ErrArchiving].
func withArchiveLock(ctx context.Context, db DB, o ArchiveOptions, fn func(pgx.Tx, *eventsdb.Queries) error) error {
	return transaction.Write(ctx, db, func(tx pgx.Tx, q *eventsdb.Queries) error {
		acquired, err := q.TryArchive(ctx, eventsdb.TryArchiveParams{
			OnlyLook:  o.DryRun,
			TimeoutMs: o.Timeout.Milliseconds(),
			LockKey:   pgnames.ArchiveLock,
		})
		if err != nil {
			return err
		}
		if !acquired {
			return ErrArchiving
		}
		return fn(tx, q)
	})
}

// sleepInTx sleeps for d while tx stays open. It first sends a statement that needs no snapshot.
// That releases the snapshot of the previous query, which would otherwise delay VACUUM.
func sleepInTx(ctx context.Context, db DB, tx pgx.Tx, d time.Duration) error {
	if d <= 0 {
		return nil
	}
	statement := "SHOW transaction_isolation"
	if !pgsession.GetsSettings(db) {
		// The caller's own idle timeout applies to this transaction, and may be shorter than d.
		statement = "SET LOCAL idle_in_transaction_session_timeout = 0"
	}
	if _, err := tx.Exec(ctx, statement); err != nil {
		return err
	}
	return pause.For(ctx, d)
}

// archiveBatch copies and deletes ids, the expired events of page, as far as the audit and o.Allow
// permit. The caller has locked them, except in a dry run.
func (s *archiveScan) archiveBatch(
	ctx context.Context, db DB, tx pgx.Tx, page eventsdb.ArchiveRangeParams, ids []int64, o ArchiveOptions,
) (result Archived, err error) {
	allowed := ids
	if s.audited {
		allowed, err = auditdb.New(pgsession.Statements(tx)).Recorded(ctx, ids)
		if err != nil {
			return result, fmt.Errorf("look up the copies in audit.events: %w", err)
		}
	}
	if offered := allowed; o.Allow != nil && len(offered) > 0 {
		err = pgsession.Callback(ctx, tx, func() (err error) {
			allowed, err = o.Allow(ctx, tx, slices.Clone(offered))
			return err
		})
		if err != nil {
			return result, fmt.Errorf("ask which events may be deleted: %w", err)
		}
		allowed = onlyOffered(allowed, offered)
	}
	result.Withheld = int64(len(ids) - len(allowed))
	if len(allowed) == 0 || o.DryRun {
		result.Events = int64(len(allowed))
		return result, nil
	}

	if o.Copy != nil {
		if err := actions.CopyEvents(ctx, tx, o.Copy, allowed); err != nil {
			return result, err
		}
	}
	q := transaction.Queries(tx)
	if err := transaction.SetIdleTimeout(ctx, db, q); err != nil {
		return result, err
	}
	// The first check ran before the events were locked and copied. A resend, a replay or a new
	// subscriber may have claimed some of them since.
	page.OnlyLook = true
	still, err := q.ArchiveRange(ctx, page)
	if err != nil {
		return result, err
	}
	result.Events, err = q.DeletePublished(ctx, onlyOffered(allowed, still.Expired))
	return result, err
}

// onlyOffered returns the ids in allowed that are also in offered, without duplicates.
func onlyOffered(allowed, offered []int64) (ids []int64) {
	remaining := make(map[int64]bool, len(offered))
	for _, id := range offered {
		remaining[id] = true
	}
	for _, id := range allowed {
		if remaining[id] {
			ids = append(ids, id)
			delete(remaining, id)
		}
	}
	return ids
}

// advance moves the scan past the batch r, for which size rows were requested.
func (s *archiveScan) advance(r eventsdb.ArchiveRangeRow, size int) {
	// A batch can be neither old nor recent, for example if it contains only dead letters.
	switch {
	case r.Old:
		s.recentBatches = 0
	case r.Young:
		s.recentBatches++
	}
	s.after = r.LastID
	s.done = r.Scanned < int64(size) || s.recentBatches >= maxRecentBatches
}
