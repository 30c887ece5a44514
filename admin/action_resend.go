package admin

import (
	"context"
	"fmt"
	"slices"

	"github.com/google/uuid"

	"github.com/outbox/outbox/db/eventsdb"
	"github.com/outbox/outbox/internal/pg/pgnames"
)

// Resent is what [Resend] did.
type Resent struct {
	Action uuid.UUID // for [Follow]
	Parts  int       // an event counts for each subscriber that gets it again
}

// FindHandled returns the ids of the events that match a filter and can be resent, in order. These
// are the published events, and those that f.Subscriber has handled while another subscriber is
// behind. If f.Subscriber is empty, any subscriber counts. f.State is ignored.
func FindHandled(ctx context.Context, db DB, f Filter) (ids []int64, err error) {
	subscriber := f.Subscriber
	f.Subscriber = ""
	// The unpublished events come first, so that one which is published meanwhile is not missed.
	f.State = Unpublished
	unpublished, err := Find(ctx, db, f)
	if err != nil {
		return nil, err
	}
	for batch := range slices.Chunk(sortedUnique(eventsOf(unpublished)), batchSize) {
		receivers, err := queries(db).ReceiversOf(ctx, eventsdb.ReceiversOfParams{Ids: batch, Subscriber: subscriber})
		if err != nil {
			return nil, fmt.Errorf("find handled events: %w", err)
		}
		for _, r := range receivers {
			ids = append(ids, r.ID)
		}
	}
	f.State = Published
	published, err := Find(ctx, db, f)
	if err != nil {
		return nil, err
	}
	return sortedUnique(append(ids, eventsOf(published)...)), nil
}

func eventsOf(parts []Part) []int64 {
	ids := make([]int64, len(parts))
	for i, part := range parts {
		ids[i] = part.Event
	}
	return ids
}

// Resend makes subscribers get events that they have handled once more: one of them, or, if the
// name is empty, all that get the events' types. [FindHandled] finds such events by a filter.
//
// The public ids stay the same, so whoever deduplicates drops the repetition. The events come after
// later ones of their aggregates. A subscriber that lacks an event, or does not want its type, is
// left alone.
//
// Resend works in batches, a transaction each. The result says what was done, even if there is an
// error.
func Resend(ctx context.Context, db DB, ids []int64, subscriber string, o Order) (done Resent, err error) {
	defer wrapError(&err, "resend")
	q := queries(db)
	if subscriber != "" {
		if err := checkSubscriberExists(ctx, q, subscriber); err != nil {
			return done, err
		}
	}
	receivers, err := q.ReceiversOf(ctx, eventsdb.ReceiversOfParams{Ids: sortedUnique(ids), Subscriber: subscriber})
	if err != nil || len(receivers) == 0 {
		return done, err
	}
	parts := make([]Part, len(receivers))
	for i, r := range receivers {
		parts[i] = Part{r.ID, r.Name}
	}
	done.Action = uuid.New()
	done.Parts, err = o.applyInBatches(ctx, db, done.Action, VerbResend, parts, func(q *eventsdb.Queries, p eventsdb.RedriveOwedParams) (sent []Part, err error) {
		rows, err := q.ResendBatch(ctx, eventsdb.ResendBatchParams(p))
		for _, r := range rows {
			sent = append(sent, Part{r.OutboxID, r.Subscriber})
		}
		return sent, err
	})
	return done, err
}

// Pass makes dead letters of events that fail, so that the later events of their aggregates need
// not wait any longer. It leaves alone what is not in retry. [Find] and [Choose] find the parts.
// Pass returns how many are dead letters now.
//
// This breaks the order: a dead letter that is retried comes after the events that passed it.
func Pass(ctx context.Context, db DB, parts []Part, o Order) (passed int, err error) {
	defer wrapError(&err, "pass")
	return o.applyInBatches(ctx, db, uuid.New(), VerbPass, parts, func(q *eventsdb.Queries, p eventsdb.RedriveOwedParams) (passed []Part, err error) {
		if err := q.AwaitOldWorkers(ctx, pgnames.OwedLock); err != nil {
			return nil, err
		}
		failed, err := lockFailed(ctx, q, p, false)
		if err != nil {
			return nil, err
		}
		deadIDs, err := q.PassEvents(ctx, failed)
		if err != nil {
			return nil, err
		}
		if err := q.LockParts(ctx, eventsdb.LockPartsParams(p)); err != nil {
			return nil, err
		}
		owed, err := q.PassOwed(ctx, eventsdb.PassOwedParams(p))
		for _, id := range deadIDs {
			passed = append(passed, Part{Event: id})
		}
		for _, o := range owed {
			passed = append(passed, Part{o.OutboxID, o.Subscriber})
		}
		return passed, err
	})
}

// applyInBatches changes what subscribers have yet to get, in batches. It writes down what was changed, and
// counts that.
func (o Order) applyInBatches(ctx context.Context, db DB, action uuid.UUID, verb Verb, parts []Part, change func(*eventsdb.Queries, eventsdb.RedriveOwedParams) ([]Part, error)) (n int, err error) {
	err = inBatches(parts, func(p eventsdb.RedriveOwedParams) error {
		var changed []Part
		err := changeDeliveries(ctx, db, func(q *eventsdb.Queries) (err error) {
			changed, err = change(q, p)
			if err != nil || len(changed) == 0 {
				return err
			}
			return o.record(ctx, q, action, verb, changed)
		})
		if err == nil {
			n += len(changed)
		}
		return err
	})
	return n, err
}
