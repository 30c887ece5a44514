package settle

import (
	"context"
	"errors"
	"time"

	"github.com/jackc/pgx/v5"

	"github.com/outbox/outbox/db/eventsdb"
	"github.com/outbox/outbox/internal/pg/pgsession"
	"github.com/outbox/outbox/poller/internal/queue"
)

const (
	// splitFrom is the size of a batch from which a second session pays for its transaction. A
	// steady load stays below it: there the second session would only cost CPU time.
	splitFrom = 500
	// firstHalfWait is how long the second half waits for the first. If the pool or a pooler has no
	// further session, the first half waits for that of the second.
	firstHalfWait = 100 * time.Millisecond
	// wholeFor is how long batches stay whole after such a wait.
	wholeFor = time.Minute
)

var errFirstHalfOpen = errors.New("the first half of the batch is not marked")

// markPublished sets published_at, and reports whether the database has recognised all events.
//
// The server process that marks is the slowest stage of a drain, so two of them share a large
// batch. The second half commits after the first. Otherwise a crash could repeat an aggregate's
// earlier event without its later ones.
func (st *Store) markPublished(ctx context.Context, batch []queue.Outcome) (all bool, err error) {
	if !st.splits(batch) {
		return st.markRecognised(ctx, st.queries(), batch)
	}
	first := batch[:len(batch)/2]
	second := batch[len(batch)/2:]
	var firstAll bool
	var firstErr error
	firstEnded := make(chan struct{})
	go func() {
		defer close(firstEnded)
		firstAll, firstErr = st.markRecognised(ctx, st.queries(), first)
	}()
	err = pgsession.Within(ctx, st.Pool, pgsession.Single, func(tx pgx.Tx) (err error) {
		all, err = st.markRecognised(ctx, eventsdb.New(pgsession.Statements(tx)), second)
		if err != nil {
			return err
		}
		select {
		case <-firstEnded:
			if firstAll {
				return nil
			}
		case <-time.After(firstHalfWait):
		}
		return errFirstHalfOpen
	})
	<-firstEnded
	switch {
	case !firstAll:
		return false, firstErr
	case errors.Is(err, errFirstHalfOpen):
		st.wholeUntil = time.Now().Add(wholeFor)
		return st.markRecognised(ctx, st.queries(), second)
	}
	return all && err == nil, err
}

func (st *Store) splits(batch []queue.Outcome) bool {
	if len(batch) < splitFrom || time.Now().Before(st.wholeUntil) {
		return false
	}
	pool := st.Pool.Stat()
	return pool.MaxConns()-pool.AcquiredConns() >= 2
}

// markRecognised is markPublished in one statement.
func (st *Store) markRecognised(ctx context.Context, q *eventsdb.Queries, batch []queue.Outcome) (all bool, err error) {
	var n int64
	events := identify(batch, nil)
	if marks := events.byOffset(); marks != nil {
		n, err = q.MarkRecognisedRange(ctx, eventsdb.MarkRecognisedRangeParams{
			FirstID: events.ids[0], LastID: events.ids[len(events.ids)-1],
			Marks: marks, Server: events.server, Subscriber: st.Subscribers[0], Durable: st.Durable,
		})
	} else {
		n, err = q.MarkRecognised(ctx, eventsdb.MarkRecognisedParams{
			Ids: events.ids, Marks: events.marks, Server: events.server, Subscriber: st.Subscribers[0], Durable: st.Durable,
		})
	}
	return err == nil && n == int64(len(batch)), err
}
