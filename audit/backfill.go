package audit

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"math"
	"time"

	"github.com/jackc/pgx/v5"

	"github.com/outbox/outbox/internal/lib/pause"
	"github.com/outbox/outbox/internal/pg/pgnames"
	"github.com/outbox/outbox/internal/pg/pgsession"
)

// Defaults of [BackfillOptions].
const (
	DefaultBatchSize = 1000
	DefaultPause     = 100 * time.Millisecond
)

// BackfillOptions limits the load that [Backfill] puts on the database.
type BackfillOptions struct {
	// BatchSize is the number of rows scanned in one transaction. Defaults to 1,000.
	BatchSize int
	// Pause is the sleep after each transaction that copied events. A negative value disables it.
	// Defaults to 100 ms.
	Pause time.Duration
	// DryRun counts the events without copying them.
	DryRun bool
}

// Backfill copies the published events that have no copy yet, such as those from before auditing
// was enabled. It returns the number of events copied, even together with an error. It uses small
// transactions, so it is safe to interrupt, to repeat, and to run alongside workers and archives.
func Backfill(ctx context.Context, db DB, o BackfillOptions) (copied int64, err error) {
	if o.BatchSize < 0 {
		return 0, errors.New("backfill audit.events: a negative batch size")
	}
	o.BatchSize = cmp.Or(o.BatchSize, DefaultBatchSize)
	o.Pause = cmp.Or(o.Pause, DefaultPause)

	after := int64(math.MinInt64)
	more := true
	for more {
		var n int64
		n, after, more, err = backfillBatch(ctx, db, after, o)
		copied += n
		if err == nil && n > 0 && !o.DryRun && o.Pause > 0 {
			err = pause.For(ctx, o.Pause)
		}
		if err != nil {
			return copied, fmt.Errorf("backfill audit.events: %w", err)
		}
	}
	return copied, nil
}

// backfillBatch scans the next o.BatchSize rows with an id above after, and copies the events that
// have no copy. It also returns the last id scanned, and whether more rows may follow.
func backfillBatch(ctx context.Context, db DB, after int64, o BackfillOptions) (copied, last int64, more bool, err error) {
	err = pgsession.Within(ctx, db, pgsession.Writing, func(tx pgx.Tx) error {
		q := queries(tx)
		page, err := q.NextPublished(ctx, after, int64(o.BatchSize))
		if err != nil {
			return err
		}
		last = page.LastID
		more = page.Scanned == int64(o.BatchSize)
		copied = int64(len(page.Missing))
		if copied == 0 || o.DryRun {
			return nil
		}
		if err := q.AwaitErasure(ctx, pgnames.EraseLock); err != nil {
			return err
		}
		copied, err = q.Record(ctx, page.Missing)
		return err
	})
	if err != nil {
		return 0, after, false, err
	}
	return copied, last, more, nil
}
