package daily

import (
	"cmp"
	"context"
	"math"
	"time"

	"github.com/jackc/pgx/v5"

	"github.com/outbox/outbox/admin"
	"github.com/outbox/outbox/audit"
	"github.com/outbox/outbox/internal/operate/archiving"
	"github.com/outbox/outbox/internal/pg/eventsdb"
	"github.com/outbox/outbox/internal/pg/pgsession"
)

// A worker and `outbox doctor` both search the oldest events for signs that no archive runs.
const (
	// Sample is how many events they read at most, beginning at the lowest id.
	Sample = 10_000
	// Grace is how long an event may outlive the retention until an archive runs.
	Grace = 7 * 24 * time.Hour
)

// Overdue reports whether an archive would delete an event that has outlived the retention by more
// than [Grace]. It uses the archive's own queries, so an event that must be kept never counts. It
// changes nothing, and locks no row.
func Overdue(ctx context.Context, db admin.DB, retention time.Duration) (overdue bool, err error) {
	page := eventsdb.ArchiveRangeParams{
		OnlyLook:    true,
		After:       math.MinInt64,
		RetentionUs: cmp.Or(retention, archiving.DefaultRetention).Microseconds() + Grace.Microseconds(),
		PageSize:    archiving.DefaultBatchSize,
	}
	err = pgsession.Within(ctx, db, pgsession.Writing, func(tx pgx.Tx) error {
		q := eventsdb.New(pgsession.Statements(tx))
		// With OnlyLook, this sets the timeouts without taking the archive's lock.
		_, err := q.TryArchive(ctx, eventsdb.TryArchiveParams{OnlyLook: true, TimeoutMs: archiving.DefaultTimeout.Milliseconds()})
		if err != nil {
			return err
		}
		for range Sample / page.PageSize {
			found, err := q.ArchiveRange(ctx, page)
			if err != nil {
				return err
			}
			deletable := found.Expired
			if len(deletable) > 0 && audit.Check(ctx, tx, false, true) == nil {
				deletable, err = audit.Recorded(ctx, tx, deletable)
				if err != nil {
					return err
				}
			}
			overdue = len(deletable) > 0
			if overdue || found.Young || found.Scanned < page.PageSize {
				break
			}
			page.After = found.LastID
		}
		return nil
	})
	return overdue, err
}
