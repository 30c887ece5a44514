package fetch

import (
	"context"
	"slices"

	"github.com/outbox/outbox/db/eventsdb"
	"github.com/outbox/outbox/internal/worker/checkpoint"
	"github.com/outbox/outbox/poller/internal/queue"
)

// The sweep is a background scan for events that normal fetches have missed. It makes three
// independent passes, listed here in the order that the query Sweep uses.
const (
	// Checkpoint covers the subscriber's checkpoint: the stored id ranges in which it may still
	// have unprocessed events.
	Checkpoint = iota
	// History covers all other ids, which takes a long time in a large table.
	History
	// Unpublished covers only the unpublished events of History, and so finds them sooner. The
	// unnamed group does not need this pass, because it reads only unpublished events anyway.
	Unpublished
)

// Passes holds, for each pass, the id after which it resumes.
type Passes [Unpublished + 1]int64

// NewPasses returns passes that begin with the lowest id.
func NewPasses() Passes {
	return Passes{checkpoint.BeforeAll, checkpoint.BeforeAll, checkpoint.BeforeAll}
}

// Slice is the result of one statement of the sweep.
type Slice struct {
	Events []Unmarked
	Next   Passes // a finished pass is reset to the lowest id
}

// Unmarked is an event that the subscriber has not processed, and that could be delivered now.
type Unmarked struct {
	ID        int64
	Aggregate queue.Aggregate
	Type      string
	Retry     bool // its row in events.outbox has a retry that is due
}

// Sweep advances each pass by about limit rows, but not beyond the id upTo.
func (s *Source) Sweep(ctx context.Context, subscriber string, after Passes, upTo int64, limit int) (Slice, error) {
	slice := Slice{Next: NewPasses()}
	err := s.session.Run(ctx, "sweep", func(ctx context.Context) error {
		found, err := s.session.Queries.Sweep(ctx, eventsdb.SweepParams{
			Subscriber: subscriber,
			Named:      s.Named,
			Others:     int64(s.others),
			HoldBack:   s.BlockOnFailure,
			AfterIds:   after[:],
			UpTo:       upTo,
			Most:       int32(limit),
		})
		for _, f := range found {
			// A row with Pass 0 is an event. Each other row reports the position of one pass.
			switch {
			case f.Pass == 0:
				aggregate := queue.Aggregate{Type: f.AggregateType, ID: f.AggregateID}
				slice.Events = append(slice.Events, Unmarked{
					ID:        f.ID,
					Aggregate: aggregate,
					Type:      f.EventType,
					Retry:     f.Retry,
				})
			case !f.Ended:
				slice.Next[f.Pass-1] = f.ID
			}
		}
		return err
	})
	return slice, err
}

// ReopenCheckpoints adds ids to the checkpoints of all groups.
func (s *Source) ReopenCheckpoints(ctx context.Context, ids []int64) error {
	return s.session.RunWrite(ctx, "reopen the checkpoints", func(ctx context.Context) error {
		return s.session.Queries.ReopenCheckpoints(ctx, ids)
	})
}

// ForgetCheckpoints resets the checkpoints of all groups if a checkpoint of this group excludes ids
// above the sequence's lastValue. The sequence is about to reuse those ids.
func (s *Source) ForgetCheckpoints(ctx context.Context, lastValue int64) error {
	return s.session.RunWrite(ctx, "forget the checkpoints", func(ctx context.Context) error {
		anchors, err := s.session.Queries.Anchors(ctx, s.Subscribers)
		aboveSequence := func(a eventsdb.AnchorsRow) bool { return a.AnchorID > lastValue }
		if err != nil || !slices.ContainsFunc(anchors, aboveSequence) {
			return err
		}
		return s.session.Queries.ForgetCheckpoints(ctx)
	})
}
