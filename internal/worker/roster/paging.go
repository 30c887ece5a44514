package roster

import (
	"context"
	"errors"
	"fmt"
	"iter"
	"math"
	"time"

	"github.com/jackc/pgx/v5/pgtype"

	"github.com/outbox/outbox/db/eventsdb"
)

const (
	// stepTimeout bounds one transaction of a registration, or one page within it.
	stepTimeout = 30 * time.Second
	// pageRows is how many rows one statement of a registration reads.
	pageRows = 5000
)

// repeat calls step until it fails or reports that there is no more to do. A timeout closes the
// session, and makes the next registration use smaller pages.
func (r *Registrar) repeat(ctx context.Context, step func(context.Context) (more bool, err error)) error {
	for {
		stepCtx, cancel := context.WithCancelCause(ctx)
		r.deadline = time.AfterFunc(stepTimeout, func() { cancel(context.DeadlineExceeded) })
		more, err := step(stepCtx)
		r.deadline.Stop()
		if err != nil && errors.Is(context.Cause(stepCtx), context.DeadlineExceeded) {
			err = fmt.Errorf("%w: %w", context.DeadlineExceeded, err)
		}
		cancel(nil)
		r.pageSize.Record(err)
		if !more || err != nil {
			return err
		}
	}
}

// beginPage restarts the timeout of the current [Registrar.repeat] step, and returns the page size.
func (r *Registrar) beginPage() int64 {
	r.deadline.Reset(stepTimeout)
	return int64(r.pageSize.Next(pageRows))
}

// pages splits ids into pages, and asks for the size of each.
func (e Editor) pages(ids []int64) iter.Seq[[]int64] {
	return func(yield func([]int64) bool) {
		for more := true; more && len(ids) > 0; {
			size := min(int(e.PageSize()), len(ids))
			more = yield(ids[:size])
			ids = ids[size:]
		}
	}
}

// failureCursor pages through failed events in the order of (next_retry_at, id). It reads either a
// subscriber's rows in events.outbox_owed, or the failures in the columns of events.outbox.
type failureCursor struct {
	at   pgtype.Timestamptz
	id   int64
	done bool
}

// allFailures returns a cursor positioned before the first failure.
func allFailures() *failureCursor {
	return &failureCursor{at: pgtype.Timestamptz{InfinityModifier: pgtype.NegativeInfinity, Valid: true}, id: math.MinInt64}
}

// deadLetters returns a cursor positioned before the first dead letter. Dead letters sort last,
// because their next_retry_at is infinity.
func deadLetters() *failureCursor { return &failureCursor{at: infinity, id: math.MinInt64} }

var infinity = pgtype.Timestamptz{InfinityModifier: pgtype.Infinity, Valid: true}

// nextOwed returns the event ids in the next page of a subscriber's owed rows.
func (f *failureCursor) nextOwed(ctx context.Context, q *eventsdb.Queries, subscriber string, size int64) ([]int64, error) {
	page, err := q.NextOwed(ctx, eventsdb.NextOwedParams{Subscriber: subscriber, AfterTime: f.at, AfterID: f.id, PageSize: size})
	f.advance(page.Ids, page.LastAt, size)
	return page.Ids, err
}

// nextRows returns the ids in the next page of failures in the columns of events.outbox.
func (f *failureCursor) nextRows(ctx context.Context, q *eventsdb.Queries, size int64) ([]int64, error) {
	page, err := q.NextFailedRows(ctx, eventsdb.NextFailedRowsParams{AfterTime: f.at, AfterID: f.id, PageSize: size})
	f.advance(page.Ids, page.LastAt, size)
	return page.Ids, err
}

func (f *failureCursor) advance(ids []int64, lastAt pgtype.Timestamptz, size int64) {
	f.done = int64(len(ids)) < size
	if len(ids) > 0 {
		f.at = lastAt
		f.id = ids[len(ids)-1]
	}
}

// PassDeadLetters makes a new subscriber skip existing dead letters. It runs the PassDeadLetters
// query over all of them, in pages of pageSize rows.
func PassDeadLetters(ctx context.Context, q *eventsdb.Queries, p eventsdb.PassDeadLettersParams, pageSize func() int64) error {
	for position := deadLetters(); !position.done; {
		var err error
		p.Ids, err = position.nextRows(ctx, q, pageSize())
		if err != nil || len(p.Ids) == 0 {
			return err
		}
		err = q.PassDeadLetters(ctx, p)
		if err != nil {
			return err
		}
	}
	return nil
}
