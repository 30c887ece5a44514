package settle

import (
	"context"
	"errors"
	"time"

	"github.com/jackc/pgx/v5"

	"github.com/outbox/outbox/internal/pg/eventsdb"
	"github.com/outbox/outbox/internal/pg/pgsession"
	"github.com/outbox/outbox/poller/internal/queue"
)

const (
	// minSplitBatch is the batch size from which a second connection is worth its extra
	// transaction. Batches under a steady load are smaller, and splitting them would only cost CPU
	// time.
	minSplitBatch = 500
	// firstHalfTimeout limits how long the second half of a batch waits for the first. This breaks
	// a deadlock: if the pool or a pooler is exhausted, the first half waits for the connection of
	// the second.
	firstHalfTimeout = 100 * time.Millisecond
	// splitCooldown is how long batches are not split after that timeout.
	splitCooldown = time.Minute
)

var errFirstHalfUnmarked = errors.New("the first half of the batch is not marked")

// markPublished sets published_at for a batch of successes, and reports whether all events were
// marked. An event is not marked if its row no longer matches what was fetched: see identity.go.
//
// This update is the bottleneck when a backlog is drained, so a large batch is split across two
// connections. The second half commits after the first. Otherwise a crash could cause an
// aggregate's earlier event to be redelivered without its later ones.
func (st *Store) markPublished(ctx context.Context, batch []queue.Outcome) (allMarked bool, err error) {
	if !st.shouldSplit(batch) {
		return st.markRecognised(ctx, st.queries(), batch)
	}

	first := batch[:len(batch)/2]
	second := batch[len(batch)/2:]
	var firstMarked bool
	var firstErr error
	firstEnded := make(chan struct{})
	go func() {
		defer close(firstEnded)
		firstMarked, firstErr = st.markRecognised(ctx, st.queries(), first)
	}()

	err = pgsession.Within(ctx, st.Pool, pgsession.Single, func(tx pgx.Tx) (err error) {
		allMarked, err = st.markRecognised(ctx, eventsdb.New(pgsession.Statements(tx)), second)
		if err != nil {
			return err
		}
		select {
		case <-firstEnded:
			if firstMarked {
				return nil
			}
		case <-time.After(firstHalfTimeout):
		}
		return errFirstHalfUnmarked
	})

	<-firstEnded
	switch {
	case !firstMarked:
		return false, firstErr
	case errors.Is(err, errFirstHalfUnmarked):
		// The second half timed out and was rolled back. Repeat it now that the first has
		// committed.
		st.noSplitUntil = time.Now().Add(splitCooldown)
		return st.markRecognised(ctx, st.queries(), second)
	}
	return allMarked && err == nil, err
}

// shouldSplit reports whether batch is worth splitting, and the pool has two connections to spare.
func (st *Store) shouldSplit(batch []queue.Outcome) bool {
	if len(batch) < minSplitBatch || time.Now().Before(st.noSplitUntil) {
		return false
	}
	return pgsession.Size(st.Pool)-int(st.Pool.Stat().AcquiredConns()) >= 2
}

// markRecognised sets published_at in one statement, and reports whether all events were marked.
func (st *Store) markRecognised(ctx context.Context, q *eventsdb.Queries, batch []queue.Outcome) (allMarked bool, err error) {
	var n int64
	events := identify(batch, nil)
	if dense := events.denseFingerprints(); dense != nil {
		n, err = q.MarkRecognisedRange(ctx, eventsdb.MarkRecognisedRangeParams{
			FirstID:      events.ids[0],
			LastID:       events.ids[len(events.ids)-1],
			Marks:        dense,
			Server:       events.server,
			Subscriber:   st.Subscribers[0],
			Registration: registrationOf(batch),
			Durable:      st.Durable,
		})
	} else {
		n, err = q.MarkRecognised(ctx, eventsdb.MarkRecognisedParams{
			Ids:          events.ids,
			Marks:        events.fingerprints,
			Server:       events.server,
			Subscriber:   st.Subscribers[0],
			Registration: registrationOf(batch),
			Durable:      st.Durable,
		})
	}
	return err == nil && n == int64(len(batch)), err
}
