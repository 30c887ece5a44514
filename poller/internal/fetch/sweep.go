package fetch

import (
	"context"
	"slices"

	"github.com/outbox/outbox/internal/pg/eventsdb"
	"github.com/outbox/outbox/poller/internal/queue"
	"github.com/outbox/outbox/poller/internal/session"
)

// Slice is the result of one statement of the sweep, the background scan for missed events.
type Slice struct {
	Events []Unmarked
	Next   int64 // the id after which the scan resumes, or checkpoint.BeforeAll at its end
}

// Unmarked is an event that the subscriber has not processed, and that could be delivered now.
type Unmarked struct {
	ID        int64
	Aggregate queue.Aggregate
	Type      string
}

// SweepRequest describes one statement of the sweep.
type SweepRequest struct {
	Subscriber  string
	After, UpTo int64 // the ids to scan, without After
	Limit       int   // the approximate number of rows to scan

	Known queue.Known // the events that the result omits
}

// Sweep scans a slice of the subscriber's checkpoint, the stored id ranges in which it may still
// have unprocessed events.
func (s *Source) Sweep(ctx context.Context, req SweepRequest) (Slice, error) {
	found, err := session.Query(ctx, s.session, "sweep", s.session.Queries.Sweep, eventsdb.SweepParams{
		Subscriber: req.Subscriber,
		Others:     int64(s.others),
		HoldBack:   s.BlockOnFailure,
		AfterID:    req.After,
		UpTo:       req.UpTo,
		Most:       int32(req.Limit),
		KnownIds:   knownIDs(req.Known),
		KnownLanes: knownLanes(req.Known),
	})
	if err != nil {
		return Slice{}, err
	}
	slice := Slice{Next: found[0].ID}
	for _, f := range found[1:] {
		slice.Events = append(slice.Events, Unmarked{
			ID:        f.ID,
			Aggregate: queue.Aggregate{Type: f.AggregateType, ID: f.AggregateID},
			Type:      f.EventType,
		})
	}
	return slice, nil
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
