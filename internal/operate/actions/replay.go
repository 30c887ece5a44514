package actions

import (
	"context"
	"errors"
	"fmt"
	"math"
	"slices"
	"time"

	"github.com/google/uuid"
	"github.com/jackc/pgx/v5"
	"github.com/jackc/pgx/v5/pgtype"

	"github.com/outbox/outbox/internal/group/roster"
	"github.com/outbox/outbox/internal/operate/inspect"
	"github.com/outbox/outbox/internal/operate/states"
	"github.com/outbox/outbox/internal/operate/transaction"
	"github.com/outbox/outbox/internal/pg/errtext"
	"github.com/outbox/outbox/internal/pg/eventsdb"
	"github.com/outbox/outbox/internal/pg/once"
)

// ErrReplayTooLarge is returned if a replay would exceed [ReplayOptions].Limit.
var ErrReplayTooLarge = errors.New("more events than the limit")

// ErrSilentWorker is returned if a worker ignores the hold of a replay. It could deliver new events
// that the replay would then repeat.
var ErrSilentWorker = errors.New("a worker of the subscriber does not respond, or belongs to an earlier release: nothing was replayed")

// ErrRunningCall is returned if a call outlasts the hold of a replay that can reach its event. The
// event would be handled twice, or before the earlier events of its aggregate.
var ErrRunningCall = errors.New("nothing was replayed: pause the subscriber until the call has ended, or restart the worker if it hangs")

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
	// Wait limits the wait for running calls. Defaults to [DefaultWait].
	Wait time.Duration
}

// Replayed is the result of [Replay].
type Replayed struct {
	// Events counts the replayed events. Only the subscriber's event types are included.
	Events int64
	// Aggregates counts the aggregates that those events belong to.
	Aggregates int
	// Skipped holds the deliveries that the replay leaves out, because they are stopped.
	Skipped []states.Part
}

// Replay queues past events for delivery to subscriber, in order within each aggregate. Use it to
// rebuild a projection, or to give a new subscriber the history.
//
// The subscriber's dead letters stay dead, and stopped events are skipped. To end a replay,
// [Withdraw] its deliveries in the state [states.InReplay].
//
// Replay holds the subscriber, and waits for its running calls. The replay then consists of the
// events that the subscriber is done with. All others arrive once, after those of their aggregate.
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

	if err := o.checkLimit(ctx, db, subscriber); err != nil {
		return done, err
	}
	h := &hold{db: db, wait: o.Wait, concerns: func(states.Part) bool { return true }}
	if !o.DryRun {
		h.subscribers = []string{subscriber}
	}
	defer h.release(ctx, &err)
	if err := h.keep(ctx); err != nil {
		return done, err
	}
	if len(h.Silent) > 0 {
		return done, ErrSilentWorker
	}
	if err := o.checkCalls(ctx, q, h.Calls); err != nil {
		return done, err
	}
	if !o.DryRun {
		// The subscriber is done with an event that has a receipt, so the replay must include it.
		err := transaction.ChangeDeliveries(ctx, db, func(_ pgx.Tx, q *eventsdb.Queries) error {
			return roster.Editor{Queries: q}.SettleReceipts(ctx, subscriber, nil)
		})
		if err != nil {
			return done, err
		}
	}

	starts, all, err := o.findStarts(ctx, db, subscriber)
	if err != nil || o.DryRun {
		return all, err
	}
	done.Skipped = all.Skipped

	// Write one row per aggregate to events.outbox_owed, for the first event to replay. The worker
	// continues from there through the aggregate's later events.
	action := once.ActionID(ctx)
	for batch := range slices.Chunk(starts, batchSize) {
		if err := h.keep(ctx); err != nil {
			return done, err
		}
		p := eventsdb.ForgetReplayedReceiptsParams{Subscriber: subscriber}
		var events int64
		for _, start := range batch {
			p.AggregateTypes = append(p.AggregateTypes, start.AggregateType)
			p.AggregateIds = append(p.AggregateIds, start.AggregateID)
			p.FromIds = append(p.FromIds, start.ID)
			events += start.Events
		}
		err := transaction.ChangeDeliveries(ctx, db, func(_ pgx.Tx, q *eventsdb.Queries) error { return o.replayBatch(ctx, q, action, p) })
		if err != nil {
			return done, err
		}
		done.Events += events
		done.Aggregates += len(batch)
		if progress != nil {
			progress(done, all)
		}
	}
	return done, q.RecordReplayEnd(ctx, eventsdb.RecordReplayEndParams{Action: action, Since: o.since()})
}

func (o ReplayOptions) since() pgtype.Timestamptz {
	return pgtype.Timestamptz{Time: o.Since, Valid: true}
}

// findStarts returns the first event to replay in each aggregate, and the size of the replay.
func (o ReplayOptions) findStarts(ctx context.Context, db transaction.DB, subscriber string) (starts []eventsdb.FirstSinceRow, all Replayed, err error) {
	err = transaction.Read(ctx, db, func(q *eventsdb.Queries) error {
		if err := q.TuneLookups(ctx); err != nil {
			return err
		}
		starts, err = q.FirstSince(ctx, eventsdb.FirstSinceParams{Since: o.since(), Subscriber: subscriber})
		return err
	})
	for _, start := range starts {
		all.Events += start.Events
		for _, id := range start.Stopped {
			all.Skipped = append(all.Skipped, states.Part{Event: id, Subscriber: subscriber})
		}
	}
	starts = slices.DeleteFunc(starts, func(start eventsdb.FirstSinceRow) bool { return start.Events == 0 })
	all.Aggregates = len(starts)
	return starts, all, err
}

// replayBatch queues the aggregates of p.
func (o ReplayOptions) replayBatch(ctx context.Context, q *eventsdb.Queries, action uuid.UUID, p eventsdb.ForgetReplayedReceiptsParams) error {
	err := q.ReplayFrom(ctx, eventsdb.ReplayFromParams{
		Subscriber:     p.Subscriber,
		Action:         action,
		AggregateTypes: p.AggregateTypes,
		AggregateIds:   p.AggregateIds,
		FromIds:        p.FromIds,
	})
	if err != nil {
		return err
	}
	if err := q.ForgetReplayedReceipts(ctx, p); err != nil {
		return err
	}
	return Order{By: o.By, About: p.Subscriber}.record(ctx, q, action, inspect.VerbReplay, nil)
}

// checkCalls returns [ErrRunningCall] if the replay can reach the event of one of the calls.
func (o ReplayOptions) checkCalls(ctx context.Context, q *eventsdb.Queries, calls []states.Part) error {
	within, err := q.WithinReplay(ctx, eventsdb.WithinReplayParams{Ids: states.EventIDs(calls), Since: o.since()})
	if len(within) > 0 {
		return fmt.Errorf("the subscriber is still handling event %d, so %w", within[0], ErrRunningCall)
	}
	return err
}

// checkLimit returns [ErrReplayTooLarge] if the replay would exceed o.Limit.
func (o ReplayOptions) checkLimit(ctx context.Context, db transaction.DB, subscriber string) error {
	if o.Limit <= 0 || o.Limit == math.MaxInt64 {
		return nil
	}
	return transaction.Read(ctx, db, func(q *eventsdb.Queries) error {
		if err := q.TuneLookups(ctx); err != nil {
			return err
		}
		count, err := q.CountSince(ctx, eventsdb.CountSinceParams{Subscriber: subscriber, Since: o.since(), Bound: o.Limit + 1})
		if count > o.Limit {
			return ErrReplayTooLarge
		}
		return err
	})
}
