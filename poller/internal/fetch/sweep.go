package fetch

import (
	"context"
	"slices"

	"github.com/outbox/outbox/db/eventsdb"
	"github.com/outbox/outbox/internal/worker/checkpoint"
	"github.com/outbox/outbox/poller/internal/queue"
)

// The passes of the sweep, in the order of the query Sweep.
const (
	// Checkpoint goes through the ids in a subscriber's checkpoint.
	Checkpoint = iota
	// History goes through all other ids, which takes long in a large table.
	History
	// Unpublished finds those of them sooner that are not published. The unnamed group needs no
	// such pass, since it reads only unpublished events anyway.
	Unpublished
)

// Passes has the id after which each pass goes on.
type Passes [Unpublished + 1]int64

// NewPasses returns passes that begin with the lowest id.
func NewPasses() Passes {
	return Passes{checkpoint.BeforeAll, checkpoint.BeforeAll, checkpoint.BeforeAll}
}

// Slice is the result of one statement of the sweep.
type Slice struct {
	Events []Unmarked
	Next   Passes // a pass that has ended begins again
}

// Unmarked is an event that a subscriber could handle now.
type Unmarked struct {
	ID        int64
	Aggregate queue.Aggregate
	Type      string
	Retry     bool // its own row is in retry, and due
}

// Sweep reads about so many rows for each pass, up to an id.
func (s *Source) Sweep(ctx context.Context, subscriber string, after Passes, upTo int64, rows int) (Slice, error) {
	slice := Slice{Next: NewPasses()}
	err := s.on.Ask(ctx, "sweep", func(ctx context.Context) error {
		found, err := s.on.Queries.Sweep(ctx, eventsdb.SweepParams{
			Subscriber: subscriber, Named: s.Named, Others: int64(s.others), HoldBack: s.HoldBack,
			AfterIds: after[:], UpTo: upTo, Most: int32(rows),
		})
		for _, f := range found {
			switch {
			case f.Pass == 0:
				aggregate := queue.Aggregate{Type: f.AggregateType, ID: f.AggregateID}
				slice.Events = append(slice.Events, Unmarked{ID: f.ID, Aggregate: aggregate, Type: f.EventType, Retry: f.Retry})
			case !f.Ended:
				slice.Next[f.Pass-1] = f.ID
			}
		}
		return err
	})
	return slice, err
}

// ReopenCheckpoints adds some events to the checkpoints of all groups.
func (s *Source) ReopenCheckpoints(ctx context.Context, ids []int64) error {
	return s.on.Change(ctx, "reopen the checkpoints", func(ctx context.Context) error { return s.on.Queries.ReopenCheckpoints(ctx, ids) })
}

// ForgetCheckpoints forgets the checkpoints of all groups if one of this group's leaves out ids
// above the sequence's last value. The sequence is about to give out those ids again.
func (s *Source) ForgetCheckpoints(ctx context.Context, lastValue int64) error {
	return s.on.Change(ctx, "forget the checkpoints", func(ctx context.Context) error {
		anchors, err := s.on.Queries.Anchors(ctx, s.Subscribers)
		if err != nil || !slices.ContainsFunc(anchors, func(a eventsdb.AnchorsRow) bool { return a.AnchorID > lastValue }) {
			return err
		}
		return s.on.Queries.ForgetCheckpoints(ctx)
	})
}
