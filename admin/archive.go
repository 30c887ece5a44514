package admin

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"math"
	"time"

	"github.com/jackc/pgx/v5"
	"github.com/rs/zerolog"

	"github.com/outbox/outbox/db/eventsdb"
	"github.com/outbox/outbox/internal/lib/pause"
	"github.com/outbox/outbox/internal/pg/pagesize"
	"github.com/outbox/outbox/internal/pg/pgnames"
	"github.com/outbox/outbox/internal/pg/pgsession"
)

// Defaults of [ArchiveOptions].
const (
	DefaultRetention      = 30 * 24 * time.Hour
	DefaultArchiveBatch   = 1000
	DefaultArchivePause   = 100 * time.Millisecond
	DefaultArchiveTimeout = 30 * time.Second
)

// maxRecentBatches is how many batches in a row without an old event end an archive.
const maxRecentBatches = 10

// maxSleepPerTx is how long one transaction pauses. pg_repack and a pooler's pause wait for its end.
const maxSleepPerTx = time.Second

// ArchiveOptions says what to delete, and how gently. The zero value is a good choice.
type ArchiveOptions struct {
	Retention time.Duration // how long published events are kept; 0: 30 days
	BatchSize int           // rows per transaction; 0: 1,000
	Pause     time.Duration // between two transactions; 0: 100 ms, negative: none
	Timeout   time.Duration // for one statement, which is then tried with fewer rows; 0: 30 s
	Copy      CopyFunc      // copies the events before they are deleted; nil: no copy
	Allow     AllowFunc     // chooses which of them may be deleted; nil: all
	DryRun    bool          // count, and delete nothing

	// Deprecated: Use Copy.
	Keep CopyFunc
	// Deprecated: Use Allow.
	Only AllowFunc
}

// AllowFunc returns the events that may be deleted, out of those with the given ids. audit.Recorded
// allows those that have a copy. It is called in the transaction tx that deletes them, where they
// are locked. Like a [CopyFunc], it may take as long as it needs.
type AllowFunc func(ctx context.Context, tx pgx.Tx, ids []int64) ([]int64, error)

// Archived is what an archive did.
type Archived struct {
	Events   int64 // deleted, or in a dry run, to be deleted
	Withheld int64 // old enough, but not allowed by [ArchiveOptions].Allow
	// StoppedAt is the id of the last event that was looked at, if the archive took all later ones
	// for too young. Else it is nil.
	StoppedAt *int64
}

// Log writes what an archive did as one line. err is the error that [Archive] returned.
func (a Archived) Log(log zerolog.Logger, err error, took time.Duration) {
	line := log.Info()
	message := "archived"
	switch {
	case errors.Is(err, ErrArchiving):
		message = "archive_skipped"
	case errors.Is(err, context.Canceled): // by whoever wanted it so
		message = "archive_stopped"
	case err != nil:
		line = log.Error().Err(err)
		message = "archive_failed"
	case a.Withheld > 0:
		line = log.Warn()
		message = "archive_incomplete"
	}
	if a.Withheld > 0 {
		line = line.Int64("withheld", a.Withheld)
	}
	if a.StoppedAt != nil {
		line = line.Int64("stopped_at_id", *a.StoppedAt)
	}
	line.Int64("events", a.Events).Dur("took_ms", took).Msg(message)
}

func (o ArchiveOptions) withDefaults() (ArchiveOptions, error) {
	if o.Retention < 0 || o.BatchSize < 0 || o.Timeout < 0 {
		return o, errors.New("a negative retention, batch size or timeout")
	}
	o.Retention = cmp.Or(o.Retention, DefaultRetention)
	o.BatchSize = cmp.Or(o.BatchSize, DefaultArchiveBatch)
	o.Pause = cmp.Or(o.Pause, DefaultArchivePause)
	o.Timeout = cmp.Or(o.Timeout, DefaultArchiveTimeout)
	return o.withDeprecated()
}

// ErrArchiving is returned while another archive of the same outbox runs.
var ErrArchiving = errors.New("another archive is at work")

// Archive deletes published events that are older than the retention. It never deletes pending,
// retrying or dead ones, nor an event that a named group lacks.
//
// It works in small transactions with pauses, and skips events that somebody else has locked. So it
// can be stopped at any time, and the next archive continues. The result counts what was deleted,
// even if there is an error.
//
// Only one archive runs at a time; others return [ErrArchiving]. Between two transactions the lock
// is free for a moment. If a second archive takes it then, the first one stops with ErrArchiving. A
// dry run needs no lock.
//
// Archive walks the events in the order of their ids. It stops after ten batches in a row whose
// published events are all too young. Old events that must stay do not stop it.
func Archive(ctx context.Context, db DB, o ArchiveOptions) (archived Archived, err error) {
	defer wrapError(&err, "archive")
	o, err = o.withDefaults()
	if err != nil {
		return archived, err
	}
	scan := archiveScan{after: math.MinInt64}
	for !scan.done {
		batch, err := scan.step(ctx, db, o)
		archived.Events += batch.Events
		archived.Withheld += batch.Withheld
		shrunk := scan.size.Note(err)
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
	return archived, nil
}

// archiveScan is the position of an archive.
type archiveScan struct {
	after int64
	size  pagesize.Limit
	recentBatches int  // batches in a row that were too young
	needsPause bool // it deleted something, so it pauses before the next batch
	done  bool
}

// step archives the next range of ids in one transaction. It pauses first, inside of transactions,
// so that it keeps the archive's lock. A long pause takes several transactions.
func (s *archiveScan) step(ctx context.Context, db DB, o ArchiveOptions) (result Archived, err error) {
	var pauseLeft time.Duration
	if s.needsPause {
		pauseLeft = o.Pause
	}
	for ; pauseLeft > maxSleepPerTx; pauseLeft -= maxSleepPerTx {
		err := withArchiveLock(ctx, db, o, func(tx pgx.Tx, _ *eventsdb.Queries) error { return sleepInTx(ctx, db, tx, maxSleepPerTx) })
		if err != nil {
			return Archived{}, err
		}
	}
	var found eventsdb.ArchiveRangeRow
	size := s.size.Of(o.BatchSize)
	err = withArchiveLock(ctx, db, o, func(tx pgx.Tx, q *eventsdb.Queries) error {
		err := sleepInTx(ctx, db, tx, pauseLeft)
		if err != nil {
			return err
		}
		found, err = q.ArchiveRange(ctx, eventsdb.ArchiveRangeParams{
			OnlyLook: o.DryRun, After: s.after, RetentionUs: o.Retention.Microseconds(), PageSize: int64(size),
		})
		if err != nil || len(found.Expired) == 0 {
			return err
		}
		result, err = archiveBatch(ctx, db, tx, found.Expired, o)
		return err
	})
	if err != nil {
		return Archived{}, err
	}
	s.advance(found, size)
	return result, nil
}

// withArchiveLock runs do in a transaction that has the archive's lock, or returns [ErrArchiving].
func withArchiveLock(ctx context.Context, db DB, o ArchiveOptions, fn func(pgx.Tx, *eventsdb.Queries) error) error {
	return inTransaction(ctx, db, func(tx pgx.Tx, q *eventsdb.Queries) error {
		acquired, err := q.TryArchive(ctx, eventsdb.TryArchiveParams{OnlyLook: o.DryRun, TimeoutMs: o.Timeout.Milliseconds(), LockKey: pgnames.ArchiveLock})
		if err != nil {
			return err
		}
		if !acquired {
			return ErrArchiving
		}
		return fn(tx, q)
	})
}

// sleepInTx pauses in a transaction. It first sends a statement without a snapshot, which releases the
// snapshot of the query before it. That one would hold up VACUUM.
func sleepInTx(ctx context.Context, db DB, tx pgx.Tx, d time.Duration) error {
	if d <= 0 {
		return nil
	}
	statement := "SHOW transaction_isolation"
	if !pgsession.GetsSettings(db) { // the service's own limit may be shorter than the pause
		statement = "SET LOCAL idle_in_transaction_session_timeout = 0"
	}
	if _, err := tx.Exec(ctx, statement); err != nil {
		return err
	}
	return pause.For(ctx, d)
}

// archiveBatch copies and deletes events that are old enough and locked.
func archiveBatch(ctx context.Context, db DB, tx pgx.Tx, ids []int64, o ArchiveOptions) (result Archived, err error) {
	allowed := ids
	if o.Allow != nil {
		err = pgsession.Callback(ctx, tx, func() (err error) {
			allowed, err = o.Allow(ctx, tx, ids)
			return err
		})
		if err != nil {
			return result, fmt.Errorf("ask which events may be deleted: %w", err)
		}
		result.Withheld = int64(len(ids) - len(allowed))
	}
	if len(allowed) == 0 || o.DryRun {
		result.Events = int64(len(allowed))
		return result, nil
	}
	if o.Copy != nil {
		if err := copyEvents(ctx, tx, o.Copy, allowed); err != nil {
			return result, err
		}
	}
	q := queries(tx)
	if err := setIdleTimeout(ctx, db, q); err != nil {
		return result, err
	}
	result.Events, err = q.DeletePublished(ctx, allowed)
	return result, err
}

// advance updates the position with the range that was read.
func (s *archiveScan) advance(r eventsdb.ArchiveRangeRow, size int) {
	switch {
	case r.Old:
		s.recentBatches = 0
	case r.Young: // a range of dead letters alone is neither old nor young
		s.recentBatches++
	}
	s.after = r.LastID
	s.done = r.Scanned < int64(size) || s.recentBatches >= maxRecentBatches
}
