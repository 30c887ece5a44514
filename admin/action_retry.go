package admin

import (
	"context"

	"github.com/google/uuid"

	"github.com/outbox/outbox/db/eventsdb"
)

// Retried is what [Retry] did.
type Retried struct {
	Action uuid.UUID // for [Follow]
	Parts  int       // how many will be tried again
	// Unclaimed counts events whose type nobody subscribes to. They stay as they are. A worker that
	// subscribes to the type delivers them when it becomes the owner.
	Unclaimed int
	// Overtaken has the events whose aggregate went on without them. The value counts the later
	// events that the subscriber has got, among the next [LookAhead].
	Overtaken map[int64]int64
	// Waiting has the events that an earlier event of their aggregate blocks. The value is the id
	// of that one.
	Waiting map[int64]int64
}

// LookAhead is how many later events of an aggregate [Retried] looks at.
const LookAhead = 100

// Retry makes the worker try failed events again at once, in the order of their ids: dead letters,
// and events that wait for their next attempt. It leaves alone what is neither any more. [Find] and
// [Choose] find the parts.
//
// A dead letter gets one attempt, and is dead again if that fails; meanwhile it blocks later events
// of its aggregate.
//
// Retry works in batches, a transaction each. The result says what was done, even if there is an
// error.
func Retry(ctx context.Context, db DB, parts []Part, o Order) (done Retried, err error) {
	defer wrapError(&err, "retry")
	done = Retried{Overtaken: make(map[int64]int64), Waiting: make(map[int64]int64)}
	done.Action = uuid.New()
	err = inBatches(parts, func(p eventsdb.RedriveOwedParams) error {
		var batch retryResult
		err := changeDeliveries(ctx, db, func(q *eventsdb.Queries) (err error) {
			batch, err = retryBatch(ctx, q, p)
			if err != nil || len(batch.parts) == 0 {
				return err
			}
			return o.record(ctx, q, done.Action, VerbRetry, batch.parts)
		})
		if err == nil {
			done.add(batch)
		}
		return err
	})
	return done, err
}

// retryResult is what one transaction has done.
type retryResult struct {
	parts     []Part // without those that nobody subscribes to
	count     int    // an event whose failure was in its own row counts once
	unclaimed int    // of those events
	owed      []eventsdb.RedriveOwedRow
	overtaken []eventsdb.OvertakersRow
	waiting   []eventsdb.HeldBackRow
}

func retryBatch(ctx context.Context, q *eventsdb.Queries, p eventsdb.RedriveOwedParams) (r retryResult, err error) {
	failed, err := lockFailed(ctx, q, p, false)
	if err != nil {
		return r, err
	}
	err = q.LockParts(ctx, eventsdb.LockPartsParams(p))
	if err != nil {
		return r, err
	}
	r.owed, err = q.RedriveOwed(ctx, p)
	if err != nil {
		return r, err
	}
	r.count = len(failed)
	failed, r.parts, r.unclaimed, err = handOverFailures(ctx, q, failed)
	if err != nil {
		return r, err
	}
	r.count -= r.unclaimed
	if err := q.RedriveBatch(ctx, failed); err != nil {
		return r, err
	}
	for _, id := range failed {
		r.parts = append(r.parts, Part{Event: id})
	}
	if err := q.TuneLookups(ctx); err != nil {
		return r, err
	}
	r.waiting, err = q.HeldBack(ctx, failed)
	if err != nil {
		return r, err
	}
	for _, o := range r.owed {
		if o.Subscriber != "" {
			r.parts = append(r.parts, Part{o.OutboxID, o.Subscriber})
			r.count++
		}
	}
	due := eventsdb.OvertakersParams{Bound: LookAhead}
	for _, part := range r.parts {
		due.Ids = append(due.Ids, part.Event)
		due.Subscribers = append(due.Subscribers, part.Subscriber)
	}
	r.overtaken, err = q.Overtakers(ctx, due)
	return r, err
}

func (r *Retried) add(batch retryResult) {
	r.Parts += batch.count
	r.Unclaimed += batch.unclaimed
	for _, o := range batch.owed {
		if o.Subscriber == "" {
			r.Unclaimed++
			continue
		}
		if o.BlockedBy != 0 {
			r.Waiting[o.OutboxID] = o.BlockedBy
		}
	}
	for _, o := range batch.overtaken {
		r.Overtaken[o.ID] = max(r.Overtaken[o.ID], o.Later)
	}
	for _, w := range batch.waiting {
		r.Waiting[w.ID] = w.BlockedBy
	}
}

// lockFailed locks those of some events that failed for all their subscribers, or only the dead
// ones, and returns their ids.
func lockFailed(ctx context.Context, q *eventsdb.Queries, p eventsdb.RedriveOwedParams, onlyDead bool) (ids []int64, err error) {
	rows, err := q.LockFailed(ctx, wholeEventIDs(p))
	for _, r := range rows {
		if r.Dead || !onlyDead {
			ids = append(ids, r.ID)
		}
	}
	return ids, err
}

// wholeEventIDs returns the ids of the parts that are whole events.
func wholeEventIDs(p eventsdb.RedriveOwedParams) (ids []int64) {
	for i, subscriber := range p.Subscribers {
		if subscriber == "" {
			ids = append(ids, p.Ids[i])
		}
	}
	return ids
}
