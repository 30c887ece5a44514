package admin

import (
	"context"
	"errors"
	"math"
	"slices"
	"time"

	"github.com/jackc/pgx/v5"
	"github.com/jackc/pgx/v5/pgtype"

	"github.com/outbox/outbox/admin/internal/delivery"
	"github.com/outbox/outbox/admin/internal/transaction"
	"github.com/outbox/outbox/db/eventsdb"
	"github.com/outbox/outbox/internal/pg/once"
)

// ErrReplayTooLarge is returned if a replay would exceed [ReplayOptions].Limit.
var ErrReplayTooLarge = errors.New("more events than the limit")

// ReplayOptions configures [Replay].
type ReplayOptions struct {
	// Since selects the events that occurred at or after this time.
	Since time.Time
	// DryRun counts the events without sending them.
	DryRun bool
	// Limit bounds the cost of the replay, including a dry run. If more than Limit events of the
	// subscriber's types have occurred since Since, Replay sends nothing and returns
	// [ErrReplayTooLarge]. Defaults to no limit.
	Limit int64
	// By names the operator in the audit record. Defaults to the database role.
	By string
}

// Replayed is the result of [Replay].
type Replayed struct {
	// Events counts the replayed events. Only the subscriber's event types are included.
	Events int64
	// Aggregates counts the aggregates that those events belong to.
	Aggregates int
}

// Replay queues past events for delivery to subscriber, in order within each aggregate. Use it to
// rebuild a projection, or to give a new subscriber the history.
//
// The subscriber's dead letters stay dead. An event that is published during the call can arrive
// before the replayed ones, and is then delivered again after them.
//
// The search for the events is one transaction, which grows with their number. Replay then commits
// in batches. Even after an error, the result counts the batches that were committed.
func Replay(ctx context.Context, db DB, subscriber string, o ReplayOptions) (done Replayed, err error) {
	return ReplayWithProgress(ctx, db, subscriber, o, nil)
}

// ReplayWithProgress is like [Replay], but calls progress after each batch with the counts so far
// and the totals. progress may be nil.
func ReplayWithProgress(
	ctx context.Context, db DB, subscriber string, o ReplayOptions, progress func(done, all Replayed),
) (done Replayed, err error) {
	defer wrapError(&err, "replay")
	q := transaction.Queries(db)
	if err := checkSubscriberExists(ctx, q, subscriber); err != nil {
		return done, err
	}

	// Find the first event to replay in each aggregate.
	var starts []eventsdb.FirstSinceRow
	err = transaction.Read(ctx, db, func(q *eventsdb.Queries) error {
		err := q.TuneLookups(ctx)
		if err != nil {
			return err
		}
		if err := o.checkLimit(ctx, q, subscriber); err != nil {
			return err
		}
		starts, err = q.FirstSince(ctx, eventsdb.FirstSinceParams{
			Since:      pgtype.Timestamptz{Time: o.Since, Valid: true},
			Subscriber: subscriber,
		})
		return err
	})
	if err != nil {
		return done, err
	}

	all := Replayed{Aggregates: len(starts)}
	for _, start := range starts {
		all.Events += start.Events
	}
	if o.DryRun {
		return all, nil
	}

	// Write one row per aggregate to events.outbox_owed, for the first event to replay. The worker
	// continues from there through the aggregate's later events.
	action := once.ActionID(ctx)
	for batch := range slices.Chunk(starts, batchSize) {
		p := eventsdb.ReplayFromParams{Subscriber: subscriber}
		var events int64
		for _, start := range batch {
			p.AggregateTypes = append(p.AggregateTypes, start.AggregateType)
			p.AggregateIds = append(p.AggregateIds, start.AggregateID)
			p.FromIds = append(p.FromIds, start.ID)
			events += start.Events
		}
		err := transaction.ChangeDeliveries(ctx, db, func(_ pgx.Tx, q *eventsdb.Queries) error {
			if err := q.ReplayFrom(ctx, p); err != nil {
				return err
			}
			err := q.ForgetReplayedReceipts(ctx, eventsdb.ForgetReplayedReceiptsParams(p))
			if err != nil {
				return err
			}
			return Order{By: o.By, About: subscriber}.record(ctx, q, action, VerbReplay, nil)
		})
		if err != nil {
			return done, err
		}
		done.Events += events
		done.Aggregates += len(batch)
		if progress != nil {
			progress(done, all)
		}
	}
	return done, delivery.RecordReplayEnd(ctx, q, action, o.Since)
}

// checkLimit returns [ErrReplayTooLarge] if the replay would exceed o.Limit.
func (o ReplayOptions) checkLimit(ctx context.Context, q *eventsdb.Queries, subscriber string) error {
	if o.Limit <= 0 || o.Limit == math.MaxInt64 {
		return nil
	}
	count, err := q.CountSince(ctx, eventsdb.CountSinceParams{
		Subscriber: subscriber,
		Since:      pgtype.Timestamptz{Time: o.Since, Valid: true},
		Bound:      o.Limit + 1,
	})
	if err != nil {
		return err
	}
	if count > o.Limit {
		return ErrReplayTooLarge
	}
	return nil
}
