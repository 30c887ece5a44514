package admin

import (
	"context"

	"github.com/google/uuid"

	"github.com/outbox/outbox/db/eventsdb"
	"github.com/outbox/outbox/internal/lib/pgnames"
)

// Resent is what [Resend] did.
type Resent struct {
	Action uuid.UUID // for [Follow]
	Parts  int       // an event counts for each subscriber that gets it again
}

// Resend makes subscribers get published events once more: one of them, or, if the name is empty,
// all that get the events' types. The public ids stay the same, so whoever deduplicates drops the
// repetition. The events come after later ones of their aggregates. A subscriber that lacks an
// event, or does not want its type, is left alone.
//
// Resend works in batches, a transaction each. The result says what was done, even if there is an
// error.
func Resend(ctx context.Context, db DB, ids []int64, subscriber string, o Order) (done Resent, err error) {
	defer wrap(&err, "resend")
	q := queries(db)
	if subscriber != "" {
		if err := knownSubscriber(ctx, q, subscriber); err != nil {
			return done, err
		}
	}
	receivers, err := q.ReceiversOf(ctx, eventsdb.ReceiversOfParams{Ids: unique(ids), Subscriber: subscriber})
	if err != nil || len(receivers) == 0 {
		return done, err
	}
	parts := make([]Part, len(receivers))
	for i, r := range receivers {
		parts[i] = Part{r.ID, r.Name}
	}
	done.Action = uuid.New()
	done.Parts, err = o.change(ctx, db, done.Action, VerbResend, parts, func(q *eventsdb.Queries, p eventsdb.RedriveOwedParams) (sent []Part, err error) {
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
	defer wrap(&err, "pass")
	return o.change(ctx, db, uuid.New(), VerbPass, parts, func(q *eventsdb.Queries, p eventsdb.RedriveOwedParams) (passed []Part, err error) {
		if err := q.AwaitOldWorkers(ctx, pgnames.OwedLock); err != nil {
			return nil, err
		}
		failed, err := lockFailed(ctx, q, p, false)
		if err != nil {
			return nil, err
		}
		whole, err := q.PassEvents(ctx, failed)
		if err != nil {
			return nil, err
		}
		if err := q.LockParts(ctx, eventsdb.LockPartsParams(p)); err != nil {
			return nil, err
		}
		owed, err := q.PassOwed(ctx, eventsdb.PassOwedParams(p))
		for _, id := range whole {
			passed = append(passed, Part{Event: id})
		}
		for _, o := range owed {
			passed = append(passed, Part{o.OutboxID, o.Subscriber})
		}
		return passed, err
	})
}

// change changes what subscribers have yet to get, in batches. It writes down what was changed, and
// counts that.
func (o Order) change(ctx context.Context, db DB, action uuid.UUID, verb Verb, parts []Part, change func(*eventsdb.Queries, eventsdb.RedriveOwedParams) ([]Part, error)) (n int, err error) {
	err = inBatches(parts, func(p eventsdb.RedriveOwedParams) error {
		var changed []Part
		err := changeOwed(ctx, db, func(q *eventsdb.Queries) (err error) {
			if changed, err = change(q, p); err != nil || len(changed) == 0 {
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
