package roster

import (
	"context"
	"math"
	"time"

	"github.com/jackc/pgx/v5/pgtype"

	"github.com/outbox/outbox/db/eventsdb"
	"github.com/outbox/outbox/internal/lib/timeout"
)

const (
	statementTimeout  = 30 * time.Second
	publishersTimeout = time.Second // how long a worker waits for open publishing transactions
	pageRows          = 5000        // how many rows one statement of a registration reads
)

// repeat calls step until it fails or reports that there is no more to do. A timeout closes the
// session, and makes the next registration use smaller pages.
func (r *Registrar) repeat(ctx context.Context, step func(ctx context.Context, pageSize int64) (more bool, err error)) error {
	ctx, cancel := timeout.PerWait(ctx, statementTimeout)
	defer cancel()
	for {
		timeout.Progress(ctx)
		more, err := step(ctx, int64(r.pageSize.Next(pageRows)))
		r.pageSize.Record(err)
		if !more || err != nil {
			return err
		}
	}
}

// pageCursor pages through failed events in the order of (next_retry_at, id). It reads either a
// subscriber's owed rows, or the row failures.
type pageCursor struct {
	at   pgtype.Timestamptz
	id   int64
	done bool
}

// firstPage returns a cursor positioned before the first failure.
func firstPage() *pageCursor {
	return &pageCursor{at: pgtype.Timestamptz{InfinityModifier: pgtype.NegativeInfinity, Valid: true}, id: math.MinInt64}
}

var infinity = pgtype.Timestamptz{InfinityModifier: pgtype.Infinity, Valid: true}

// nextOwed returns the event ids in the next page of a subscriber's owed rows.
func (f *pageCursor) nextOwed(ctx context.Context, q *eventsdb.Queries, subscriber string, size int64) ([]int64, error) {
	page, err := q.NextOwed(ctx, eventsdb.NextOwedParams{Subscriber: subscriber, AfterTime: f.at, AfterID: f.id, PageSize: size})
	f.advance(page.Ids, page.LastAt, size)
	return page.Ids, err
}

// nextRows returns the ids in the next page of row failures.
func (f *pageCursor) nextRows(ctx context.Context, q *eventsdb.Queries, size int64) ([]int64, error) {
	page, err := q.NextFailedRows(ctx, eventsdb.NextFailedRowsParams{AfterTime: f.at, AfterID: f.id, PageSize: size})
	f.advance(page.Ids, page.LastAt, size)
	return page.Ids, err
}

func (f *pageCursor) advance(ids []int64, lastAt pgtype.Timestamptz, size int64) {
	f.done = int64(len(ids)) < size
	if len(ids) > 0 {
		f.at = lastAt
		f.id = ids[len(ids)-1]
	}
}
