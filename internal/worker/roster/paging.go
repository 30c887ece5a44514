package roster

import (
	"context"
	"errors"
	"fmt"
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

// repeat runs a step for as long as it has more to do. A step that times out ends the session. The
// next registration then has smaller pages.
func (r *Registrar) repeat(ctx context.Context, step func(context.Context) (more bool, err error)) error {
	for {
		limited, cancel := context.WithCancelCause(ctx)
		r.deadline = time.AfterFunc(stepTimeout, func() { cancel(context.DeadlineExceeded) })
		more, err := step(limited)
		r.deadline.Stop()
		if err != nil && errors.Is(context.Cause(limited), context.DeadlineExceeded) {
			err = fmt.Errorf("%w: %w", context.DeadlineExceeded, err)
		}
		cancel(nil)
		r.size.Note(err)
		if !more || err != nil {
			return err
		}
	}
}

// beginPage renews the timeout of a step of [Registrar.repeat], and returns the page's size.
func (r *Registrar) beginPage() int64 {
	r.deadline.Reset(stepTimeout)
	return int64(r.size.Of(pageRows))
}

// failures is a position among owed rows, or among the failures in the columns of events. Both are
// in the order of next_retry_at and id.
type failures struct {
	at   pgtype.Timestamptz
	id   int64
	done bool
}

// allFailures returns the position before the first failure.
func allFailures() *failures {
	return &failures{at: pgtype.Timestamptz{InfinityModifier: pgtype.NegativeInfinity, Valid: true}, id: math.MinInt64}
}

// deadLetters returns the position before the first dead letter.
func deadLetters() *failures { return &failures{at: never, id: math.MinInt64} }

var never = pgtype.Timestamptz{InfinityModifier: pgtype.Infinity, Valid: true}

// nextOwed returns the events of the next page of a subscriber's owed rows.
func (f *failures) nextOwed(ctx context.Context, q *eventsdb.Queries, subscriber string, size int64) ([]int64, error) {
	page, err := q.NextOwed(ctx, eventsdb.NextOwedParams{Subscriber: subscriber, AfterTime: f.at, AfterID: f.id, PageSize: size})
	f.pass(page.Ids, page.LastAt, size)
	return page.Ids, err
}

// nextRows returns the next page of events that have a failure in their columns.
func (f *failures) nextRows(ctx context.Context, q *eventsdb.Queries, size int64) ([]int64, error) {
	page, err := q.NextFailedRows(ctx, eventsdb.NextFailedRowsParams{AfterTime: f.at, AfterID: f.id, PageSize: size})
	f.pass(page.Ids, page.LastAt, size)
	return page.Ids, err
}

func (f *failures) pass(ids []int64, lastAt pgtype.Timestamptz, size int64) {
	f.done = int64(len(ids)) < size
	if len(ids) > 0 {
		f.at = lastAt
		f.id = ids[len(ids)-1]
	}
}

// PassDeadLetters runs the query of that name for all dead letters, in pages of pageSize rows.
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
