package admin

import (
	"context"
	"errors"
	"math"
	"slices"
	"time"

	"github.com/google/uuid"
	"github.com/jackc/pgx/v5/pgtype"

	"github.com/outbox/outbox/db/eventsdb"
)

// ErrReplayTooLarge is returned for a replay above the Limit of its [ReplayOptions].
var ErrReplayTooLarge = errors.New("more events than the limit")

// ReplayOptions say what [Replay] sends again.
type ReplayOptions struct {
	// Since is the time from which on events are sent again, by their occurred_at.
	Since time.Time
	// DryRun only counts the events.
	DryRun bool
	// Limit bounds the cost, also of a dry run. If more events of the subscriber's types have
	// occurred since then, nothing is sent and the error is [ErrReplayTooLarge]. Defaults to no limit.
	Limit int64
	// By is the person for the record of the action. Defaults to the role of the database.
	By string
}

// Replayed is what [Replay] did.
type Replayed struct {
	Events     int64 // of the types that the subscriber wants
	Aggregates int
}

// Replay sends past events to a subscriber once more, in order per aggregate. A new subscriber
// gets the past in this way. Its dead letters stay dead letters. Events that are published
// meanwhile can come before the others, and then come again.
//
// Replay works in batches, a transaction each. The result says what was done, even if there is an
// error.
func Replay(ctx context.Context, db DB, subscriber string, o ReplayOptions) (done Replayed, err error) {
	return ReplayWithProgress(ctx, db, subscriber, o, nil)
}

// ReplayWithProgress is like [Replay]. After each batch it calls progress, unless that is nil.
func ReplayWithProgress(ctx context.Context, db DB, subscriber string, o ReplayOptions, progress func(done, all Replayed)) (done Replayed, err error) {
	defer wrapError(&err, "replay")
	q := queries(db)
	if err := checkSubscriberExists(ctx, q, subscriber); err != nil {
		return done, err
	}
	var starts []eventsdb.FirstSinceRow
	err = withReadTx(ctx, db, func(q *eventsdb.Queries) error {
		err := q.TuneLookups(ctx)
		if err != nil {
			return err
		}
		if err := o.checkLimit(ctx, q, subscriber); err != nil {
			return err
		}
		starts, err = q.FirstSince(ctx, eventsdb.FirstSinceParams{Since: pgtype.Timestamptz{Time: o.Since, Valid: true}, Subscriber: subscriber})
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
	action := uuid.New()
	for batch := range slices.Chunk(starts, batchSize) {
		p := eventsdb.ReplayFromParams{Subscriber: subscriber}
		var events int64
		for _, start := range batch {
			p.AggregateTypes = append(p.AggregateTypes, start.AggregateType)
			p.AggregateIds = append(p.AggregateIds, start.AggregateID)
			p.FromIds = append(p.FromIds, start.ID)
			events += start.Events
		}
		err := changeDeliveries(ctx, db, func(q *eventsdb.Queries) error {
			if err := q.ReplayFrom(ctx, p); err != nil {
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
	return done, recordReplayEnd(ctx, q, action, o.Since)
}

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
