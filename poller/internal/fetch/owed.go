package fetch

import (
	"context"
	"errors"
	"time"

	"github.com/google/uuid"
	"github.com/jackc/pgx/v5"

	"github.com/outbox/outbox/db/eventsdb"
	"github.com/outbox/outbox/internal/worker/roster"
	"github.com/outbox/outbox/poller/internal/flow"
	"github.com/outbox/outbox/poller/internal/queue"
	"github.com/outbox/outbox/poller/internal/schedule"
)

// Due reads due retries after the position of r.
func (s *Source) Due(ctx context.Context, subscriber string, r *schedule.Retries, limit int) (d schedule.DuePage, err error) {
	err = s.on.Ask(ctx, "fetch due retries", func(ctx context.Context) error {
		found, err := s.on.Queries.FetchDue(ctx, eventsdb.FetchDueParams{
			Subscriber: subscriber, Named: s.Named, Others: int64(s.others), AfterTime: r.AfterTime, AfterID: r.AfterID, PageSize: int64(limit),
		})
		for _, f := range found {
			if f.NextRetryAt.Valid {
				d.Rows = append(d.Rows, schedule.Due{ID: f.ID, Aggregate: queue.Aggregate{Type: f.AggregateType, ID: f.AggregateID}, At: f.NextRetryAt})
				continue
			}
			d.Dead = f.Dead
			if f.NextInUs != nil {
				d.NextIn = time.Duration(*f.NextInUs) * time.Microsecond
				d.Waits = true
			}
		}
		return err
	})
	return d, err
}

// MakeDue ends the wait of a page of retries, and returns how many that were.
func (s *Source) MakeDue(ctx context.Context, subscriber string, rows int) (n int64, err error) {
	err = s.on.Change(ctx, "make retries due", func(ctx context.Context) (err error) {
		n, err = s.on.Queries.HurryOwed(ctx, eventsdb.HurryOwedParams{Subscriber: subscriber, PageSize: int64(rows)})
		if err != nil || s.Named {
			return err
		}
		whole, err := s.on.Queries.HurryRetries(ctx, int64(rows))
		n += whole
		return err
	})
	return n, err
}

// Expand turns some onward rows into about so many plain ones, and returns where they were.
func (s *Source) Expand(ctx context.Context, subscriber string, busy []uuid.UUID, rows int) (heads []schedule.Due, err error) {
	err = s.on.Change(ctx, "prepare a replay", func(ctx context.Context) error {
		found, err := s.on.Queries.ExpandOnward(ctx, eventsdb.ExpandOnwardParams{Subscriber: subscriber, Others: int64(s.others), Busy: busy, Most: int64(rows)})
		for _, f := range found {
			heads = append(heads, schedule.Due{ID: f.OutboxID, Aggregate: queue.Aggregate{Type: f.AggregateType, ID: f.AggregateID}})
		}
		return err
	})
	return heads, err
}

// Walk does one slice of the query Walk. It does not move while another replica does that.
func (s *Source) Walk(ctx context.Context, sub roster.Subscriber, after int64, rows int) (at eventsdb.WalkRow, moved bool, err error) {
	err = s.on.Change(ctx, "prepare a subscriber", func(ctx context.Context) (err error) {
		at, err = s.on.Queries.Walk(ctx, eventsdb.WalkParams{
			Subscriber: sub.Name, Patterns: sub.Patterns, Reason: roster.Unwanted, AfterID: after, PageSize: int64(rows),
		})
		moved = err == nil
		if errors.Is(err, pgx.ErrNoRows) {
			return nil
		}
		return err
	})
	return at, moved, err
}

// Recall makes some retries due.
func (s *Source) Recall(ctx context.Context, subscriber string, recalls []flow.Recall) error {
	p := eventsdb.RecallOwedParams{Subscriber: subscriber}
	for _, r := range recalls {
		p.Ids = append(p.Ids, r.ID)
		p.RetryCounts = append(p.RetryCounts, r.Failures)
	}
	return s.on.Change(ctx, "recall retries", func(ctx context.Context) error {
		if err := s.on.Queries.RecallOwed(ctx, p); err != nil || s.Named {
			return err
		}
		return s.on.Queries.RecallRetries(ctx, eventsdb.RecallRetriesParams{Ids: p.Ids, RetryCounts: p.RetryCounts})
	})
}
