// Package auditfill implements `outbox audit backfill`, which copies earlier events to
// audit.events.
package auditfill

import (
	"cmp"
	"context"
	"fmt"
	"math"
	"time"

	"github.com/jackc/pgx/v5"

	"github.com/outbox/outbox/internal/lib/pause"
	"github.com/outbox/outbox/internal/pg/auditdb"
	"github.com/outbox/outbox/internal/pg/pgnames"
	"github.com/outbox/outbox/internal/pg/pgsession"
)

// Defaults of [Options].
const (
	defaultBatchSize = 1000
	defaultPause     = 100 * time.Millisecond
)

// Options limits the load that [Run] puts on the database.
type Options struct {
	// BatchSize is the number of rows scanned in one transaction. Defaults to 1,000.
	BatchSize int
	// Pause is the sleep after each transaction that copied events. A negative value disables it.
	// Defaults to 100 ms.
	Pause time.Duration
	// DryRun counts the events without copying them.
	DryRun bool
}

// Run copies the published events that have no copy yet, such as those from before auditing
// was enabled. It returns the number of events copied, even together with an error. It uses small
// transactions, so it is safe to interrupt, to repeat, and to run alongside workers and archives.
func Run(ctx context.Context, db pgsession.Beginner, o Options) (copied int64, err error) {
	o.BatchSize = cmp.Or(o.BatchSize, defaultBatchSize)
	o.Pause = cmp.Or(o.Pause, defaultPause)

	after := int64(math.MinInt64)
	more := true
	for more {
		var n int64
		n, after, more, err = copyBatch(ctx, db, after, o)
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

// copyBatch scans the next o.BatchSize rows with an id above after, and copies the events that
// have no copy. It also returns the last id scanned, and whether more rows may follow.
func copyBatch(ctx context.Context, db pgsession.Beginner, after int64, o Options) (copied, last int64, more bool, err error) {
	err = pgsession.Within(ctx, db, pgsession.Writing, func(tx pgx.Tx) error {
		q := auditdb.New(pgsession.Statements(tx))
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
