package actions

import (
	"context"
	"fmt"
	"maps"
	"slices"

	"github.com/google/uuid"

	"github.com/outbox/outbox/internal/group/reasons"
	"github.com/outbox/outbox/internal/operate/inspect"
	"github.com/outbox/outbox/internal/operate/states"
	"github.com/outbox/outbox/internal/operate/transaction"
	"github.com/outbox/outbox/internal/pg/errtext"
	"github.com/outbox/outbox/internal/pg/eventsdb"
	"github.com/outbox/outbox/internal/pg/once"
)

// Resent is the result of [Resend] and [ResendParts].
type Resent struct {
	// Action is the id to pass to [inspect.Follow].
	Action uuid.UUID
	// Parts counts the queued deliveries: one for each event and subscriber.
	Parts int
}

// FindHandled returns the sorted ids of the events that match f and can be passed to [Resend].
// These are the published events, and the unpublished ones that f.Subscriber has already handled.
// If f.Subscriber is empty, any subscriber counts. f.State is ignored.
//
// Unless f has IncludeWithdrawn, it leaves out an event that Resend would send to a subscriber from
// which it is withdrawn.
func FindHandled(ctx context.Context, db transaction.DB, f inspect.Filter) (ids []int64, err error) {
	ids, err = findHandled(ctx, db, f)
	if err != nil || f.IncludeWithdrawn {
		return ids, err
	}
	defer errtext.Wrap(&err, "find handled events")
	isWithdrawn := make(map[int64]bool)
	err = transaction.Read(ctx, db, func(q *eventsdb.Queries) error {
		log := reasons.NewLog(q)
		exist, err := log.HasWithdrawals(ctx)
		if err != nil || !exist {
			return err
		}
		receivers, err := receiversOf(ctx, q, ids, f.Subscriber)
		if err != nil {
			return err
		}
		withdrawn, err := inspect.WithdrawalsAmong(ctx, log, receivers)
		for part := range withdrawn {
			isWithdrawn[part.Event] = true
		}
		return err
	})
	if err != nil {
		return nil, err
	}
	return slices.DeleteFunc(ids, func(id int64) bool { return isWithdrawn[id] }), nil
}

func findHandled(ctx context.Context, db transaction.DB, f inspect.Filter) (ids []int64, err error) {
	subscriber := f.Subscriber
	f.Subscriber = ""
	f.IncludeWithdrawn = true

	// Read the unpublished events first, so that an event that is published meanwhile is not
	// missed.
	f.State = states.Unpublished
	unpublished, err := inspect.Find(ctx, db, f)
	if err != nil {
		return nil, err
	}
	for batch := range slices.Chunk(states.EventIDs(unpublished), batchSize) {
		receivers, err := transaction.Queries(db).ReceiversOf(ctx, eventsdb.ReceiversOfParams{Ids: batch, Subscriber: subscriber})
		if err != nil {
			return nil, fmt.Errorf("find handled events: %w", err)
		}
		for _, r := range receivers {
			ids = append(ids, r.ID)
		}
	}

	f.State = states.Published
	published, err := inspect.Find(ctx, db, f)
	if err != nil {
		return nil, err
	}
	return states.SortedUnique(append(ids, states.EventIDs(published)...)), nil
}

// FindReceivers returns the deliveries that [Resend] would queue now, sorted by event id and
// subscriber. It changes nothing. Show them to the operator, and then pass them to [ResendParts].
func FindReceivers(ctx context.Context, db transaction.DB, ids []int64, subscriber string) (parts []states.Part, err error) {
	defer errtext.Wrap(&err, "find receivers")
	return findReceivers(ctx, db, ids, subscriber)
}

func findReceivers(ctx context.Context, db transaction.DB, ids []int64, subscriber string) (parts []states.Part, err error) {
	q := transaction.Queries(db)
	if subscriber != "" {
		if err := inspect.CheckSubscriberExists(ctx, q, subscriber); err != nil {
			return nil, err
		}
	}
	return receiversOf(ctx, q, ids, subscriber)
}

func receiversOf(ctx context.Context, q *eventsdb.Queries, ids []int64, subscriber string) (parts []states.Part, err error) {
	receivers, err := q.ReceiversOf(ctx, eventsdb.ReceiversOfParams{Ids: states.SortedUnique(ids), Subscriber: subscriber})
	if err != nil {
		return nil, err
	}
	for _, r := range receivers {
		parts = append(parts, states.Part{Event: r.ID, Subscriber: r.Name})
	}
	return parts, nil
}

// Resend redelivers events that subscriber has already handled. If subscriber is empty, each event
// goes to all subscribers of its type. Resend skips a subscriber that has yet to receive the event,
// or does not subscribe to its type. Use [FindHandled] to get the ids for a filter.
//
// Handlers run again and repeat their writes, and so do transactional handlers. The events keep
// their public ids, so a receiver that deduplicates will drop them. They arrive out of order, after
// later events of their aggregates.
//
// Resend commits in batches. Even after an error, the result counts the batches that were
// committed.
func Resend(ctx context.Context, db transaction.DB, ids []int64, subscriber string, o Order) (done Resent, err error) {
	defer errtext.Wrap(&err, "resend")
	parts, err := findReceivers(ctx, db, ids, subscriber)
	if err != nil {
		return done, err
	}
	return queueAgain(ctx, db, parts, o)
}

// ResendParts is like [Resend], but queues only the given deliveries, which usually come from
// [FindReceivers]. A subscriber that has handled an event since then does not get it again.
//
// It skips a delivery that Resend would skip, and a part that names no subscriber.
func ResendParts(ctx context.Context, db transaction.DB, parts []states.Part, o Order) (done Resent, err error) {
	defer errtext.Wrap(&err, "resend")
	idsOf := make(map[string][]int64)
	for _, part := range parts {
		if part.Subscriber != "" {
			idsOf[part.Subscriber] = append(idsOf[part.Subscriber], part.Event)
		}
	}

	var handled []states.Part
	for _, subscriber := range slices.Sorted(maps.Keys(idsOf)) {
		found, err := findReceivers(ctx, db, idsOf[subscriber], subscriber)
		if err != nil {
			return done, err
		}
		handled = append(handled, found...)
	}
	return queueAgain(ctx, db, handled, o)
}

// queueAgain queues deliveries that their subscribers have already handled.
func queueAgain(ctx context.Context, db transaction.DB, parts []states.Part, o Order) (done Resent, err error) {
	if len(parts) == 0 {
		return done, nil
	}
	done.Action = once.ActionID(ctx)
	resend := func(q *eventsdb.Queries, p partBatch) (sent []states.Part, err error) {
		rows, err := q.ResendBatch(ctx, eventsdb.ResendBatchParams(p))
		for _, r := range rows {
			sent = append(sent, states.Part{Event: r.OutboxID, Subscriber: r.Subscriber})
		}
		return sent, err
	}
	done.Parts, err = o.applyInBatches(ctx, db, done.Action, inspect.VerbResend, batchesByID(parts), resend)
	return done, err
}
