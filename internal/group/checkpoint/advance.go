package checkpoint

import (
	"context"
	"errors"
	"fmt"
	"slices"
	"time"

	"github.com/jackc/pgx/v5"

	"github.com/outbox/outbox/db/eventsdb"
	"github.com/outbox/outbox/internal/lib/timeout"
	"github.com/outbox/outbox/internal/pg/pagesize"
)

const (
	// sliceRows is the number of events that one statement scans, which takes about 5 ms.
	sliceRows = 20_000
	// statementTimeout limits the wait on an unresponsive connection.
	statementTimeout = 30 * time.Second
	// publishersTimeout is how long a round waits for open publishing transactions to end.
	publishersTimeout = 100 * time.Millisecond
)

// Advancer shrinks checkpoints. A checkpoint is the set of ids at which a subscriber may still have
// events to handle, and its anchor is the newest event that it accounts for. Set Horizon.Sequence
// before using an Advancer.
type Advancer struct {
	Horizon Horizon

	size pagesize.Limit
	// resumeAfter holds, for each subscriber, the id after which the next round resumes its scan
	// below the anchor.
	resumeAfter map[string]int64
}

// Round advances the checkpoints of the given subscribers up to the horizon, the id up to which no
// more events can be committed. upToDate is false if open transactions kept the horizon from
// reaching the sequence's current value.
func (a *Advancer) Round(ctx context.Context, q *eventsdb.Queries, subscribers []string) (upToDate bool, err error) {
	timeoutCtx, cancel := context.WithTimeout(ctx, statementTimeout)
	defer cancel()
	upToDate, err = a.Horizon.Await(timeoutCtx, q, publishersTimeout)
	if err != nil {
		return false, err
	}
	anchors, err := q.Anchors(timeoutCtx, subscribers)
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
	return upToDate, nil
}

// advance shrinks one checkpoint in two passes, which scan one slice of events per statement. Each
// pass stops at the first slice that removes no id, and resumes in the next round. So a backlog of
// any length costs two slices per round.
func (a *Advancer) advance(ctx context.Context, q *eventsdb.Queries, anchor eventsdb.AnchorsRow) error {
	// First pass: scan the new events above the anchor.
	p := eventsdb.AdvanceCheckpointParams{Subscriber: anchor.Name, FromID: anchor.AnchorID + 1, ToID: a.Horizon.ID()}
	for p.FromID <= p.ToID {
		slice, err := a.advanceSlice(ctx, q, p)
		if err != nil {
			return err
		}
		if slice.Ended || !slice.Advanced {
			break
		}
		p.FromID = slice.Reached + 1
	}

	// Second pass: rescan the events below the anchor that were in flight, blocked or in a backlog.
	if !anchor.OpenBelow {
		return nil
	}
	after, resumes := a.resumeAfter[anchor.Name]
	if !resumes {
		after = BeforeAll
	}
	delete(a.resumeAfter, anchor.Name)
	p.ToID = min(p.ToID, anchor.AnchorID)
	for {
		p.FromID = after + 1
		slice, err := a.advanceSlice(ctx, q, p)
		if err != nil || slice.Ended {
			return err
		}
		after = slice.Reached
		if !slice.Advanced {
			break
		}
	}
	if a.resumeAfter == nil {
		a.resumeAfter = make(map[string]int64)
	}
	a.resumeAfter[anchor.Name] = after
	return nil
}

func (a *Advancer) advanceSlice(ctx context.Context, q *eventsdb.Queries, p eventsdb.AdvanceCheckpointParams) (eventsdb.AdvanceCheckpointRow, error) {
	timeout.Progress(ctx)
	ctx, cancel := context.WithTimeout(ctx, statementTimeout)
	defer cancel()
	p.Most = int32(a.size.Next(sliceRows))
	slice, err := a.Horizon.advance(ctx, q, p)
	a.size.Record(err)
	return slice, err
}

// advance scans one slice. If the statement reaches a different server from the one that the
// horizon was read on, the result has Ended set.
func (h *Horizon) advance(ctx context.Context, q *eventsdb.Queries, p eventsdb.AdvanceCheckpointParams) (eventsdb.AdvanceCheckpointRow, error) {
	p.Server = h.last.Server
	slice, err := q.AdvanceCheckpoint(ctx, p)
	if errors.Is(err, pgx.ErrNoRows) {
		return eventsdb.AdvanceCheckpointRow{Ended: true}, nil
	}
	return slice, err
}

// Begin creates the checkpoint for a new subscriber of a named group. The checkpoint covers the
// unpublished events and all ids above the horizon. Begin reads only unpublished events, in slices
// of pageSize rows. So the caller must ensure afterwards that the subscriber needs no event that is
// already published.
func Begin(ctx context.Context, q *eventsdb.Queries, h *Horizon, subscriber string, pageSize int64) error {
	p := eventsdb.AdvanceCheckpointParams{Subscriber: subscriber, FromID: BeforeAll + 1, ToID: h.ID(), OnlyUnpublished: true, Most: int32(pageSize)}
	for h.ID() > 0 {
		slice, err := h.advance(ctx, q, p)
		if err != nil || slice.Ended {
			return err
		}
		p.FromID = slice.Reached + 1
	}
	return nil
}
