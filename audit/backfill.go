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

// BackfillOptions says how gently to copy.
type BackfillOptions struct {
	BatchSize int           // rows looked at in a transaction; 0: 1,000
	Pause     time.Duration // after a transaction that copied; 0: 100 ms, negative: none
	DryRun    bool          // count, and copy nothing
}

// Backfill copies published events that have no copy, such as those from before the audit began,
// and returns how many. It works in small transactions, so it can be stopped, repeated, and run
// beside workers and archives. The result is right even if there is an error.
func Backfill(ctx context.Context, db DB, o BackfillOptions) (copied int64, err error) {
	if o.BatchSize < 0 {
		return 0, errors.New("backfill audit.events: a negative batch size")
	}
	o.BatchSize = cmp.Or(o.BatchSize, DefaultBatchSize)
	o.Pause = cmp.Or(o.Pause, DefaultPause)
	for after, more := int64(math.MinInt64), true; more; {
		var n int64
		n, after, more, err = step(ctx, db, after, o)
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

// step copies the events without a copy among the next rows after an id.
func step(ctx context.Context, db DB, after int64, o BackfillOptions) (copied, last int64, more bool, err error) {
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
