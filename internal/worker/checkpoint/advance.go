package checkpoint

import (
	"context"
	"errors"
	"fmt"
	"slices"
	"time"

	"github.com/jackc/pgx/v5"

	"github.com/outbox/outbox/db/eventsdb"
	"github.com/outbox/outbox/internal/pg/pagesize"
)

const (
	// sliceRows is how many events one statement reads, in about 5 ms.
	sliceRows = 20_000
	// statementTimeout ends the wait on a silent connection.
	statementTimeout = 30 * time.Second
	// publishersTimeout is how long a round waits for the transactions that are publishing.
	publishersTimeout = 100 * time.Millisecond
)

// Advancer removes the ids without unmarked events from checkpoints. It needs Horizon.Sequence.
type Advancer struct {
	Horizon Horizon

	size pagesize.Limit
	// resume says for each subscriber where the next round goes on below the anchor.
	resume map[string]int64
}

// Round advances the checkpoints of some subscribers to the horizon. It reports false if open
// transactions have kept the horizon back.
func (a *Advancer) Round(ctx context.Context, q *eventsdb.Queries, subscribers []string) (current bool, err error) {
	limited, cancel := context.WithTimeout(ctx, statementTimeout)
	defer cancel()
	current, err = a.Horizon.Await(limited, q, publishersTimeout)
	if err != nil {
		return false, err
	}
	anchors, err := q.Anchors(limited, subscribers)
	if err != nil {
		return false, fmt.Errorf("read the checkpoints: %w", err)
	}
	for _, name := range subscribers {
		anchor := eventsdb.AnchorsRow{Name: name, AnchorID: BeforeAll}
		i := slices.IndexFunc(anchors, func(row eventsdb.AnchorsRow) bool { return row.Name == name })
		if i >= 0 {
			anchor = anchors[i]
		}
		err = a.advance(ctx, q, anchor)
		if err != nil {
			return false, fmt.Errorf("advance the checkpoint of %s: %w", name, err)
		}
	}
	return current, nil
}

// advance reads the events above the anchor, and then those below it that were in flight, blocked
// or in a backlog. Each of the two passes ends with a slice that removes nothing, and goes on in
// the next round. So a backlog costs two slices in each round, however long it is.
func (a *Advancer) advance(ctx context.Context, q *eventsdb.Queries, anchor eventsdb.AnchorsRow) error {
	p := eventsdb.AdvanceCheckpointParams{Subscriber: anchor.Name, FromID: anchor.AnchorID + 1, ToID: a.Horizon.ID()}
	for p.FromID <= p.ToID {
		slice, err := a.slice(ctx, q, p)
		if err != nil {
			return err
		}
		if slice.Ended || !slice.Advanced {
			break
		}
		p.FromID = slice.Reached + 1
	}
	if !anchor.OpenBelow {
		return nil
	}
	after, resumes := a.resume[anchor.Name]
	if !resumes {
		after = BeforeAll
	}
	delete(a.resume, anchor.Name)
	p.ToID = min(p.ToID, anchor.AnchorID)
	for {
		p.FromID = after + 1
		slice, err := a.slice(ctx, q, p)
		if err != nil || slice.Ended {
			return err
		}
		after = slice.Reached
		if !slice.Advanced {
			break
		}
	}
	if a.resume == nil {
		a.resume = make(map[string]int64)
	}
	a.resume[anchor.Name] = after
	return nil
}

func (a *Advancer) slice(ctx context.Context, q *eventsdb.Queries, p eventsdb.AdvanceCheckpointParams) (eventsdb.AdvanceCheckpointRow, error) {
	ctx, cancel := context.WithTimeout(ctx, statementTimeout)
	defer cancel()
	p.Most = int32(a.size.Of(sliceRows))
	slice, err := a.Horizon.advance(ctx, q, p)
	a.size.Note(err)
	return slice, err
}

// advance runs one slice. On another server than the horizon's, it ends at once.
func (h *Horizon) advance(ctx context.Context, q *eventsdb.Queries, p eventsdb.AdvanceCheckpointParams) (eventsdb.AdvanceCheckpointRow, error) {
	p.Server = h.last.Server
	slice, err := q.AdvanceCheckpoint(ctx, p)
	if errors.Is(err, pgx.ErrNoRows) {
		return eventsdb.AdvanceCheckpointRow{Ended: true}, nil
	}
	return slice, err
}

// Begin gives a new subscriber of a named group a checkpoint of the unpublished events and of all
// that follow the horizon. It reads only the unpublished events, in slices of pageSize rows. The
// caller must then make sure that the subscriber is owed no event which is published already.
func Begin(ctx context.Context, q *eventsdb.Queries, h *Horizon, subscriber string, pageSize func() int64) error {
	p := eventsdb.AdvanceCheckpointParams{Subscriber: subscriber, FromID: BeforeAll + 1, ToID: h.ID(), OnlyUnpublished: true}
	for h.ID() > 0 {
		p.Most = int32(pageSize())
		slice, err := h.advance(ctx, q, p)
		if err != nil || slice.Ended {
			return err
		}
		p.FromID = slice.Reached + 1
	}
	return nil
}
