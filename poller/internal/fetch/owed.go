package fetch

import (
	"context"
	"errors"
	"strings"
	"time"

	"github.com/google/uuid"
	"github.com/jackc/pgx/v5"

	"github.com/outbox/outbox/internal/pg/eventsdb"
	"github.com/outbox/outbox/poller/internal/flow"
	"github.com/outbox/outbox/poller/internal/queue"
	"github.com/outbox/outbox/poller/internal/readplan"
	"github.com/outbox/outbox/poller/internal/session"
)

// Due reads up to limit due retries, starting after the scan position of r. It uses known only
// up to r.SeenUntil.
func (s *Source) Due(
	ctx context.Context, subscriber string, r *readplan.Retries, known queue.Known, limit int,
) (page readplan.DuePage, err error) {
	found, err := session.Query(ctx, s.session, "fetch due retries", s.session.Queries.FetchDue, eventsdb.FetchDueParams{
		Subscriber:  subscriber,
		Others:      int64(s.others),
		AfterTime:   r.AfterTime,
		AfterID:     r.AfterID,
		PageSize:    int64(limit),
		SeenUntil:   r.SeenUntil,
		SkipReplays: r.SkipsReplays,
		HoldBack:    s.BlockOnFailure,
		KnownIds:    knownIDs(known),
		KnownLanes:  knownLanes(known),
	})
	for _, f := range found {
		if f.NextRetryAt.Valid {
			page.Rows = append(page.Rows, readplan.Due{
				ID:        f.ID,
				Aggregate: queue.Aggregate{Type: f.AggregateType, ID: f.AggregateID},
				At:        f.NextRetryAt,
				Replayed:  f.Replayed,
			})
			page.Omitted = int(f.Nth) - len(page.Rows)
			continue
		}
		// The row without a retry time summarises the retries that are not due.
		page.HasDead = f.Dead
		if f.NextInUs != nil {
			page.NextIn = time.Duration(*f.NextInUs) * time.Microsecond
			page.HasWaiting = true
		}
	}
	return page, err
}

// DueScanned compares the due retries in this worker's partitions with the scan of each subscriber.
// The subscribers must have retries.
func (s *Source) DueScanned(ctx context.Context, subscribers []string, scans []*readplan.Retries) (list []readplan.Stored, err error) {
	p := eventsdb.DueScannedParams{Names: subscribers, Others: int64(s.others)}
	for _, scan := range scans {
		p.AfterTimes = append(p.AfterTimes, scan.AfterTime)
		p.AfterIds = append(p.AfterIds, scan.AfterID)
	}
	letters, err := session.Query(ctx, s.session, "look for due retries", s.session.Queries.DueScanned, p)
	if err != nil {
		return nil, err
	}
	letters += strings.Repeat("s", len(subscribers)-len(letters))
	for _, letter := range letters {
		list = append(list, readplan.Stored{Any: true, Due: letter != '-', Scanned: letter == 's'})
	}
	return list, nil
}

// MakeDue makes a page of the subscriber's waiting retries due immediately, and returns their
// number.
func (s *Source) MakeDue(ctx context.Context, subscriber string, limit int) (n int64, err error) {
	err = s.session.RunWrite(ctx, "make retries due", func(ctx context.Context) (err error) {
		n, err = s.session.Queries.HurryOwed(ctx, eventsdb.HurryOwedParams{
			Subscriber: subscriber,
			PageSize:   int64(limit),
		})
		return err
	})
	return n, err
}

// Expand turns replay requests, which ask for all events of an aggregate from some id onward, into
// one row of events.outbox_owed per event. It writes about limit rows, and returns the first event
// of each expanded request. It skips the aggregates in busy, which have events in flight.
func (s *Source) Expand(ctx context.Context, subscriber string, busy []uuid.UUID, limit int) ([]readplan.Due, error) {
	return s.expand(ctx, eventsdb.ExpandOnwardParams{Subscriber: subscriber, Busy: busy, Most: int64(limit)})
}

// ExpandOne is [Source.Expand] for the request that begins at the event id, if there is one. That
// must be the first request of its aggregate, which must have no events in flight.
func (s *Source) ExpandOne(ctx context.Context, subscriber string, id int64, limit int) ([]readplan.Due, error) {
	return s.expand(ctx, eventsdb.ExpandOnwardParams{Subscriber: subscriber, OnlyID: &id, Most: int64(limit)})
}

func (s *Source) expand(ctx context.Context, params eventsdb.ExpandOnwardParams) (heads []readplan.Due, err error) {
	params.Others = int64(s.others)
	err = s.session.RunWrite(ctx, "prepare a replay", func(ctx context.Context) error {
		found, err := s.session.Queries.ExpandOnward(ctx, params)
		for _, f := range found {
			heads = append(heads, readplan.Due{
				ID:        f.OutboxID,
				Aggregate: queue.Aggregate{Type: f.AggregateType, ID: f.AggregateID},
			})
		}
		return err
	})
	return heads, err
}

// Backfill runs one step of a subscriber's one-time scan of past events; see the query Walk.
// progressed is false if another replica is running a step or has finished the scan, or if replay
// requests must be expanded first.
func (s *Source) Backfill(ctx context.Context, subscriber string, limit int) (progress eventsdb.WalkRow, progressed bool, err error) {
	err = s.session.RunWrite(ctx, "prepare a subscriber", func(ctx context.Context) (err error) {
		progress, err = s.session.Queries.Walk(ctx, eventsdb.WalkParams{Subscriber: subscriber, PageSize: int64(limit)})
		progressed = err == nil
		if errors.Is(err, pgx.ErrNoRows) {
			return nil
		}
		return err
	})
	return progress, progressed, err
}

// Recall makes the given retries due immediately. It skips an event whose retry count has changed.
func (s *Source) Recall(ctx context.Context, subscriber string, recalls []flow.Recall) error {
	p := eventsdb.RecallOwedParams{Subscriber: subscriber}
	for _, r := range recalls {
		p.Ids = append(p.Ids, r.ID)
		p.RetryCounts = append(p.RetryCounts, r.Failures)
	}
	return s.session.RunWrite(ctx, "recall retries", func(ctx context.Context) error {
		return s.session.Queries.RecallOwed(ctx, p)
	})
}
