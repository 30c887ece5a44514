package fetch

import (
	"context"
	"math"

	"github.com/google/uuid"

	"github.com/outbox/outbox/internal/group/roster"
	"github.com/outbox/outbox/internal/lib/idrange"
	"github.com/outbox/outbox/internal/pg/eventsdb"
	"github.com/outbox/outbox/poller/internal/queue"
	"github.com/outbox/outbox/poller/internal/session"
)

// Position is the id up to which a subscriber has read.
type Position struct {
	Subscriber string
	After      int64
}

// Unread lists the id ranges in which a subscriber may have unprocessed events.
type Unread struct {
	Spans    []idrange.Span
	Complete bool // there are no further ranges
}

// Unmarked returns up to limit ranges above each of positions, in the order of positions.
func (s *Source) Unmarked(ctx context.Context, positions []Position, limit int) ([]Unread, error) {
	params := eventsdb.UnmarkedSpansParams{Most: int32(limit)}
	unread := make([]Unread, len(positions))
	var requested []*Unread
	for i, p := range positions {
		unread[i].Complete = true
		if p.After < math.MaxInt64 {
			params.Subscribers = append(params.Subscribers, p.Subscriber)
			params.FromIds = append(params.FromIds, p.After+1)
			requested = append(requested, &unread[i])
		}
	}
	found, err := session.Query(ctx, s.session, "read the flags", s.session.Queries.UnmarkedSpans, params)
	for _, f := range found {
		u := requested[f.Reader-1]
		u.Spans = append(u.Spans, idrange.Span{First: f.FirstID, Last: f.LastID})
		u.Complete = len(u.Spans) < limit || f.LastID == math.MaxInt64
	}
	return unread, err
}

// patternsOf returns the event type patterns of all readers.
func patternsOf(readers []roster.Subscriber) []string {
	patterns := make([]string, 0, len(readers))
	for _, r := range readers {
		patterns = append(patterns, r.Patterns...)
	}
	return patterns
}

// ByID reads the events with the given ids. The fetch loop uses it for events that were committed
// after its cursor had passed their ids.
func (s *Source) ByID(
	ctx context.Context, readers []roster.Subscriber, ids []int64, maxBytes int,
) ([]*queue.Row, error) {
	params := eventsdb.FetchByIDParams{
		Ids:      ids,
		Patterns: patternsOf(readers),
		HoldBack: s.BlockOnFailure,
	}
	for _, r := range readers {
		params.Subscribers = append(params.Subscribers, r.Name)
	}
	return s.read(ctx, int64(maxBytes), maxBytes, func(payloadLimit int64) (rows []*queue.Row, err error) {
		params.MaxBytes = payloadLimit
		found, err := session.Query(ctx, s.session, "fetch late commits", eventsdb.New(s.withBudget(maxBytes)).FetchByID, params)
		for _, f := range found {
			rows = append(rows, &queue.Row{
				ID:          f.ID,
				Aggregate:   queue.Aggregate{Type: f.AggregateType, ID: f.AggregateID},
				EventType:   f.EventType,
				Payload:     f.Payload,
				OccurredAt:  f.OccurredAt,
				BlockedFor:  f.Blocked,
				MarkedFor:   f.Marked,
				PublishedAt: queue.MomentOf(f.PublishedAt),
			})
		}
		return rows, err
	})
}

// Reloaded is the result of [Source.Reload] for one aggregate.
type Reloaded struct {
	Rows    []*queue.Row
	Blocked bool  // an earlier event of the aggregate awaits a retry or replay
	Blocker int64 // the id of that event
}

// Reload reads the next events for each of lanes, the in-memory queues of single aggregates.
// perLane and maxBytes apply to each lane. The results are in the order of lanes.
func (s *Source) Reload(
	ctx context.Context,
	sub roster.Subscriber,
	lanes []queue.Reload,
	perLane, maxBytes int,
) ([]Reloaded, error) {
	params := eventsdb.ReloadLanesParams{
		Subscriber: sub.Name,
		Patterns:   sub.Patterns,
		PerLane:    int64(perLane),
		HoldBack:   s.BlockOnFailure,
	}
	for _, l := range lanes {
		params.AggregateTypes = append(params.AggregateTypes, l.Key.Type)
		params.AggregateIds = append(params.AggregateIds, l.Key.ID)
		params.FromIds = append(params.FromIds, l.From)
	}
	results := make([]Reloaded, len(lanes))
	requests := make(map[*queue.Row]uuid.UUID)
	_, err := s.read(ctx, int64(maxBytes), maxBytes*len(lanes), func(payloadLimit int64) (rows []*queue.Row, err error) {
		params.MaxBytes = payloadLimit
		found, err := session.Query(ctx, s.session, "reload lanes", eventsdb.New(s.withBudget(maxBytes*len(lanes))).ReloadLanes, params)
		for _, f := range found {
			e := &queue.Row{
				ID:         f.ID,
				Aggregate:  lanes[f.Lane-1].Key,
				EventType:  f.EventType,
				Payload:    f.Payload,
				OccurredAt: f.OccurredAt,
				RetryCount: f.RetryCount,
				State:      queue.State(f.State),
				Owed:       f.Owed,
				Marked:     f.Marked,
			}
			if f.Request.Valid {
				requests[e] = f.Request.UUID
			}
			r := &results[f.Lane-1]
			r.Blocked = f.Blocker < lanes[f.Lane-1].From
			r.Blocker = f.Blocker
			r.Rows = append(r.Rows, e)
			rows = append(rows, e)
		}
		return rows, err
	})
	if err != nil {
		return nil, err
	}
	for row, action := range requests {
		row.Origin = s.replayOrigin(action)
	}
	return results, nil
}
