package actions

import (
	"context"
	"errors"
	"math"
	"slices"
	"time"

	"github.com/google/uuid"
	"github.com/jackc/pgx/v5"
	"github.com/jackc/pgx/v5/pgtype"

	"github.com/outbox/outbox/internal/group/reasons"
	"github.com/outbox/outbox/internal/operate/aggregate"
	"github.com/outbox/outbox/internal/operate/delivery"
	"github.com/outbox/outbox/internal/operate/inspect"
	"github.com/outbox/outbox/internal/operate/states"
	"github.com/outbox/outbox/internal/operate/transaction"
	"github.com/outbox/outbox/internal/pg/errtext"
	"github.com/outbox/outbox/internal/pg/eventsdb"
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
// The subscriber's dead letters stay dead, and withdrawn events are skipped: see [SkippedByReplay].
// An event that is published during the call can arrive before the replayed ones, and is then
// delivered again after them. A pooled worker can do that for about a second after the call. To end
// a replay, [Withdraw] its deliveries in the state [states.InReplay].
//
// The search for the events is one transaction, which grows with their number. Replay then commits
// in batches. Even after an error, the result counts the batches that were committed.
func Replay(ctx context.Context, db transaction.DB, subscriber string, o ReplayOptions) (done Replayed, err error) {
	return ReplayWithProgress(ctx, db, subscriber, o, nil)
}

// ReplayWithProgress is like [Replay], but calls progress after each batch with the counts so far
// and the totals. progress may be nil.
func ReplayWithProgress(
	ctx context.Context, db transaction.DB, subscriber string, o ReplayOptions, progress func(done, all Replayed),
) (done Replayed, err error) {
	defer errtext.Wrap(&err, "replay")
	q := transaction.Queries(db)
	if err := inspect.CheckSubscriberExists(ctx, q, subscriber); err != nil {
		return done, err
	}

	// Find the first event to replay in each aggregate.
	var starts []eventsdb.FirstSinceRow
	var withdrawn []withdrawnEvent
	err = transaction.Read(ctx, db, func(q *eventsdb.Queries) error {
		err := q.TuneLookups(ctx)
		if err != nil {
			return err
		}
		if err := o.checkLimit(ctx, q, subscriber); err != nil {
			return err
		}
		withdrawn, err = withdrawnFrom(ctx, q, subscriber, o.Since)
		if err != nil {
			return err
		}
		var skippedIDs []int64
		for _, e := range withdrawn {
			skippedIDs = append(skippedIDs, e.ID)
		}
		starts, err = q.FirstSince(ctx, eventsdb.FirstSinceParams{
			Since:      pgtype.Timestamptz{Time: o.Since, Valid: true},
			Subscriber: subscriber,
			Withdrawn:  skippedIDs,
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
	withdrawnIn := make(map[aggregate.Ref][]states.Part)
	for _, e := range withdrawn {
		ref := aggregate.Ref{Type: e.AggregateType, ID: e.AggregateID}
		withdrawnIn[ref] = append(withdrawnIn[ref], states.Part{Event: e.ID, Subscriber: subscriber})
	}
	for batch := range slices.Chunk(starts, batchSize) {
		p := eventsdb.ReplayFromParams{Subscriber: subscriber}
		var events int64
		var skipped []states.Part
		for _, start := range batch {
			p.AggregateTypes = append(p.AggregateTypes, start.AggregateType)
			p.AggregateIds = append(p.AggregateIds, start.AggregateID)
			p.FromIds = append(p.FromIds, start.ID)
			events += start.Events
			skipped = append(skipped, withdrawnIn[aggregate.Ref{Type: start.AggregateType, ID: start.AggregateID}]...)
		}
		err := transaction.ChangeDeliveries(ctx, db, func(_ pgx.Tx, q *eventsdb.Queries) error {
			return o.replayBatch(ctx, q, action, p, skipped, done.Aggregates == 0)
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

// replayBatch queues the aggregates of p, without the deliveries in skipped.
func (o ReplayOptions) replayBatch(
	ctx context.Context, q *eventsdb.Queries, action uuid.UUID, p eventsdb.ReplayFromParams, skipped []states.Part, isFirst bool,
) error {
	if isFirst {
		if err := reasons.NewLog(q).RecordReplayStart(ctx, p.Subscriber); err != nil {
			return err
		}
	}
	if err := q.ReplayFrom(ctx, p); err != nil {
		return err
	}
	if err := q.ForgetReplayedReceipts(ctx, eventsdb.ForgetReplayedReceiptsParams(p)); err != nil {
		return err
	}
	if err := expandPast(ctx, q, skipped); err != nil {
		return err
	}
	return Order{By: o.By, About: p.Subscriber}.record(ctx, q, action, inspect.VerbReplay, nil)
}

// expandPast keeps the running replays from queueing the given deliveries.
func expandPast(ctx context.Context, q *eventsdb.Queries, parts []states.Part) error {
	if len(parts) == 0 {
		return nil
	}
	p := batchOf(parts)
	if err := q.TuneLookups(ctx); err != nil {
		return err
	}
	if err := lockOnward(ctx, q, p); err != nil {
		return err
	}
	return q.ExpandPast(ctx, eventsdb.ExpandPastParams(p))
}

// SkippedByReplay returns the deliveries that a [Replay] since the given time leaves out because
// they are withdrawn.
func SkippedByReplay(ctx context.Context, db transaction.DB, subscriber string, since time.Time) (skipped map[states.Part]reasons.Withdrawal, err error) {
	defer errtext.Wrap(&err, "find withdrawals")
	skipped = make(map[states.Part]reasons.Withdrawal)
	err = transaction.Read(ctx, db, func(q *eventsdb.Queries) error {
		withdrawn, err := withdrawnFrom(ctx, q, subscriber, since)
		for _, e := range withdrawn {
			if e.Recent {
				skipped[states.Part{Event: e.ID, Subscriber: subscriber}] = e.withdrawal
			}
		}
		return err
	})
	return skipped, err
}

// withdrawnEvent is an event of a subscriber's types that is withdrawn from it.
type withdrawnEvent struct {
	eventsdb.WantedAmongRow
	withdrawal reasons.Withdrawal
}

// withdrawnFrom returns all events that are withdrawn from a subscriber. Those from before since
// count too, because a replay follows the ids in each aggregate.
func withdrawnFrom(ctx context.Context, q *eventsdb.Queries, subscriber string, since time.Time) (found []withdrawnEvent, err error) {
	log := reasons.NewLog(q)
	ids, err := log.EverWithdrawn(ctx)
	if err != nil {
		return nil, err
	}
	for page := range slices.Chunk(ids, inspect.FindPageSize) {
		wanted, err := q.WantedAmong(ctx, eventsdb.WantedAmongParams{
			Subscriber: subscriber,
			Ids:        page,
			Since:      pgtype.Timestamptz{Time: since, Valid: true},
		})
		if err != nil {
			return nil, err
		}
		var wantedIDs []int64
		for _, e := range wanted {
			wantedIDs = append(wantedIDs, e.ID)
		}
		withdrawals, err := log.Withdrawals(ctx, wantedIDs)
		if err != nil {
			return nil, err
		}
		for _, e := range wanted {
			w := withdrawals.Of(e.ID, subscriber)
			if w == nil && e.InRow {
				w = withdrawals.Of(e.ID, "")
			}
			if w != nil {
				found = append(found, withdrawnEvent{e, *w})
			}
		}
	}
	return found, nil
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
