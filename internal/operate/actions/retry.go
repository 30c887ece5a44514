package actions

import (
	"context"

	"github.com/google/uuid"
	"github.com/jackc/pgx/v5"

	"github.com/outbox/outbox/internal/group/stops"
	"github.com/outbox/outbox/internal/operate/inspect"
	"github.com/outbox/outbox/internal/operate/states"
	"github.com/outbox/outbox/internal/operate/transaction"
	"github.com/outbox/outbox/internal/pg/errtext"
	"github.com/outbox/outbox/internal/pg/eventsdb"
	"github.com/outbox/outbox/internal/pg/once"
)

// Retried is the result of [Retry].
type Retried struct {
	// Action is the id to pass to [inspect.Follow].
	Action uuid.UUID
	// Parts counts the deliveries that will be attempted again.
	Parts int
	// Unclaimed counts the events that were not retried, because their type has no subscriber. A
	// worker that subscribes to the type delivers them when it becomes active.
	Unclaimed int
	// Overtaken holds the events that will arrive out of order. It maps an event's id to the number
	// of later events of the same aggregate that the subscriber has already received. Only the next
	// [LookAhead] events are examined.
	Overtaken map[int64]int64
	// Waiting holds the events that are still blocked by an earlier event of their aggregate. It
	// maps an event's id to the id of the blocking event.
	Waiting map[int64]int64
	// Unserved counts those of Parts whose subscriber is missing, or has dropped the event's type.
	// They wait for a version that has the subscription.
	Unserved int
}

// LookAhead is how many later events of an aggregate are examined for [Retried].Overtaken.
const LookAhead = 100

// Retry makes dead letters and retrying deliveries due immediately, in id order within each
// aggregate, and skips deliveries in any other state. Each [states.Part] identifies one delivery:
// use [inspect.Find] or [inspect.Choose] to get them. The workers deliver asynchronously, and
// [inspect.Follow] reports the progress. A retry does not end a [status.ReceiverPause].
//
// A dead letter gets one attempt, and is dead again if that fails. Meanwhile it blocks the later
// events of its aggregate. If an operator has stopped the delivery, the retry undoes that.
//
// Retry commits in batches. Even after an error, the result counts the batches that were committed.
func Retry(ctx context.Context, db transaction.DB, parts []states.Part, o Order) (done Retried, err error) {
	defer errtext.Wrap(&err, "retry")
	done = Retried{
		Action:    once.ActionID(ctx),
		Overtaken: make(map[int64]int64),
		Waiting:   make(map[int64]int64),
	}
	batches, err := batchesByAggregate(ctx, db, parts)
	if err != nil {
		return done, err
	}
	for _, p := range batches {
		var batch retryResult
		err := transaction.ChangeDeliveries(ctx, db, func(_ pgx.Tx, q *eventsdb.Queries) (err error) {
			batch, err = retryBatch(ctx, q, p)
			if err != nil || len(batch.parts) == 0 {
				return err
			}
			return o.record(ctx, q, done.Action, inspect.VerbRetry, batch.parts)
		})
		if err != nil {
			return done, err
		}
		done.add(batch)
	}
	return done, nil
}

// retryResult is the result of retrying one batch.
type retryResult struct {
	parts     []states.Part // the retried deliveries, for the audit record
	count     int           // like len(parts), but an adopted dead letter counts only once
	unclaimed int           // adopted dead letters whose event type has no subscriber
	unserved  int64
	owed      []eventsdb.RedriveOwedRow
	overtaken []eventsdb.OvertakersRow
	waiting   []eventsdb.HeldBackRow
}

// retryBatch makes the failed deliveries in p due. A failure is stored either in events.outbox, for
// the whole event, or in events.outbox_owed, for one subscriber.
func retryBatch(ctx context.Context, q *eventsdb.Queries, p partBatch) (r retryResult, err error) {
	// Lock rows in events.outbox before those in events.outbox_owed, as workers do.
	failed, err := lockFailed(ctx, q, p, false)
	if err != nil {
		return r, err
	}
	err = q.LockParts(ctx, eventsdb.LockPartsParams(p))
	if err != nil {
		return r, err
	}

	r.count = len(failed)
	if err := r.releaseAdopted(ctx, q, p, failed); err != nil {
		return r, err
	}
	r.owed, err = q.RedriveOwed(ctx, p)
	if err != nil {
		return r, err
	}
	if err := q.RedriveBatch(ctx, failed); err != nil {
		return r, err
	}
	for _, id := range failed {
		r.parts = append(r.parts, states.Part{Event: id})
	}

	// Find out which of the retried events are blocked, or will arrive out of order.
	if err := q.TuneLookups(ctx); err != nil {
		return r, err
	}
	r.waiting, err = q.HeldBack(ctx, failed)
	if err != nil {
		return r, err
	}
	for _, o := range r.owed {
		if o.Subscriber != "" {
			r.parts = append(r.parts, states.Part{Event: o.OutboxID, Subscriber: o.Subscriber})
			r.count++
		}
	}
	due := batchOf(r.parts)
	r.unserved, err = q.CountUnserved(ctx, eventsdb.CountUnservedParams(due))
	if err != nil {
		return r, err
	}
	heldOwed, err := q.HeldBackOwed(ctx, eventsdb.HeldBackOwedParams(due))
	if err != nil {
		return r, err
	}
	for _, held := range heldOwed {
		r.waiting = append(r.waiting, eventsdb.HeldBackRow(held))
	}
	r.overtaken, err = q.Overtakers(ctx, eventsdb.OvertakersParams{Ids: due.Ids, Subscribers: due.Subscribers, Bound: LookAhead})
	if err != nil {
		return r, err
	}

	return r, r.lift(ctx, q, p)
}

// lift ends the stops of the retried deliveries. For an event without a subscriber, that is all
// that a retry does.
func (r *retryResult) lift(ctx context.Context, q *eventsdb.Queries, p partBatch) error {
	stopped, err := stops.Read(ctx, q, p.Ids)
	if err != nil || len(stopped.Events) == 0 {
		return err
	}
	known, err := states.ReadRoster(ctx, q)
	if err != nil {
		return err
	}
	rowReaders := known.MembersWhere((*states.Member).IsRowReader)
	for _, part := range r.parts {
		stopped.Lift(part.Event, states.StopName(part.Subscriber))
		for _, m := range rowReaders {
			if part.Subscriber == "" {
				stopped.Lift(part.Event, states.StopName(m.Name))
			}
		}
	}
	for _, o := range r.owed {
		if o.Subscriber == "" && stopped.Lift(o.OutboxID, stops.Whole) {
			r.parts = append(r.parts, states.Part{Event: o.OutboxID})
		}
	}
	return stopped.Store(ctx, q)
}

// add merges the result of a committed batch into r.
func (r *Retried) add(batch retryResult) {
	r.Parts += batch.count
	r.Unclaimed += batch.unclaimed
	r.Unserved += int(batch.unserved)
	for _, o := range batch.owed {
		if o.Subscriber == "" {
			r.Unclaimed++
		}
	}
	for _, o := range batch.overtaken {
		r.Overtaken[o.ID] = max(r.Overtaken[o.ID], o.Later)
	}
	for _, w := range batch.waiting {
		r.Waiting[w.ID] = w.BlockedBy
	}
}

// lockFailed locks the events of p, and returns the ids of the row failures among the parts that
// name no subscriber. If onlyDead is set, it returns only those of dead letters.
func lockFailed(ctx context.Context, q *eventsdb.Queries, p partBatch, onlyDead bool) (ids []int64, err error) {
	if err := q.LockEvents(ctx, p.Ids); err != nil {
		return nil, err
	}
	rows, err := q.RowFailuresAmong(ctx, eventsNaming(p, ""))
	for _, r := range rows {
		if r.Dead || !onlyDead {
			ids = append(ids, r.ID)
		}
	}
	return ids, err
}

// eventsNaming returns the event ids of the parts in p that name subscriber.
func eventsNaming(p partBatch, subscriber string) (ids []int64) {
	for i, name := range p.Subscribers {
		if name == subscriber {
			ids = append(ids, p.Ids[i])
		}
	}
	return ids
}
