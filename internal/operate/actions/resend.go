package actions

import (
	"context"
	"fmt"
	"slices"

	"github.com/google/uuid"

	"github.com/outbox/outbox/internal/group/stops"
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

// FindRepeats returns the deliveries for a resend of the events that match f, sorted by event id
// and subscriber. They go to f.Subscriber or, if that is empty, to each subscriber that is done
// with the event. f.State is ignored. skipped holds the deliveries that it leaves out.
func FindRepeats(ctx context.Context, db transaction.DB, f inspect.Filter) (parts []states.Part, skipped inspect.Withdrawals, err error) {
	ids, err := findHandled(ctx, db, f)
	if err != nil {
		return nil, nil, err
	}
	parts, err = receiversOf(ctx, transaction.Queries(db), ids, f.Subscriber)
	if err != nil {
		return nil, nil, fmt.Errorf("find receivers: %w", err)
	}
	skipped, err = inspect.FindWithdrawals(ctx, db, parts)
	return slices.DeleteFunc(parts, func(part states.Part) bool { return skipped[part].Action != uuid.Nil }), skipped, err
}

// findHandled returns the events that match f, and that are published or may be partly delivered.
func findHandled(ctx context.Context, db transaction.DB, f inspect.Filter) (ids []int64, err error) {
	f.Subscriber = ""
	f.IncludeWithdrawn = true

	// Read the unpublished events first, so that an event that is published meanwhile is not
	// missed.
	f.State = states.Unpublished
	unpublished, err := inspect.Find(ctx, db, f)
	if err != nil {
		return nil, err
	}
	f.State = states.Published
	published, err := inspect.Find(ctx, db, f)
	if err != nil {
		return nil, err
	}
	return states.EventIDs(slices.Concat(unpublished, published)), nil
}

// FindReceivers returns the deliveries that [Resend] would queue now, sorted by event id and
// subscriber. It changes nothing. Show them to the operator, and then pass them to [ResendParts].
func FindReceivers(ctx context.Context, db transaction.DB, ids []int64, subscriber string) (parts []states.Part, err error) {
	defer errtext.Wrap(&err, "find receivers")
	q := transaction.Queries(db)
	if subscriber != "" {
		if err := inspect.CheckSubscriberExists(ctx, q, subscriber); err != nil {
			return nil, err
		}
	}
	parts, err = receiversOf(ctx, q, ids, subscriber)
	if err != nil {
		return nil, err
	}
	stopped, err := stops.Read(ctx, q, ids)
	if err != nil {
		return nil, err
	}
	parts = slices.DeleteFunc(parts, func(part states.Part) bool {
		e := stopped.Events[part.Event]
		isOrphan := e.Of(part.Subscriber).Withholds() && !e.IsWithheld()
		return subscriber == "" && len(e) > 0 && !isOrphan
	})
	for id, e := range stopped.Events {
		for name, stop := range e {
			if stop.State == stops.Discarded && name != stops.Whole && (subscriber == "" || subscriber == name) {
				parts = append(parts, states.Part{Event: id, Subscriber: name})
			}
		}
	}
	return states.SortedParts(parts), nil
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
// or does not subscribe to its type. For a filter, use [FindRepeats] and [ResendParts].
//
// Resend also undoes a discard. So if an operator has ever stopped one of an event's deliveries, an
// empty subscriber selects only the discarded ones, and nobody gets the event a second time.
//
// Handlers run again and repeat their writes, and so do transactional handlers. The events keep
// their public ids, so a receiver that deduplicates will drop them. They arrive out of order, after
// later events of their aggregates.
//
// Resend commits in batches. Even after an error, the result counts the batches that were
// committed.
func Resend(ctx context.Context, db transaction.DB, ids []int64, subscriber string, o Order) (done Resent, err error) {
	parts, err := FindReceivers(ctx, db, ids, subscriber)
	if err != nil {
		return done, err
	}
	return ResendParts(ctx, db, parts, o)
}

// ResendParts is like [Resend], but queues only the given deliveries, which usually come from
// [FindReceivers]. A subscriber that has handled an event since then does not get it again.
//
// It skips a delivery that Resend would skip, and a part that names no subscriber.
func ResendParts(ctx context.Context, db transaction.DB, parts []states.Part, o Order) (done Resent, err error) {
	defer errtext.Wrap(&err, "resend")
	done.Action = once.ActionID(ctx)
	resend := func(q *eventsdb.Queries, p partBatch) ([]states.Part, error) {
		return resendBatch(ctx, q, done.Action, p)
	}
	done.Parts, err = o.applyInBatches(ctx, db, done.Action, inspect.VerbResend, batchesByID(parts), resend)
	return done, err
}

// resendBatch queues the deliveries in p, and returns them. A discarded one is a first delivery.
func resendBatch(ctx context.Context, q *eventsdb.Queries, action uuid.UUID, p partBatch) (sent []states.Part, err error) {
	if err := q.LockEvents(ctx, p.Ids); err != nil {
		return nil, err
	}
	stopped, err := stops.Read(ctx, q, p.Ids)
	if err != nil {
		return nil, err
	}
	isDone := make(map[states.Part]bool)
	for _, name := range slices.Compact(slices.Sorted(slices.Values(p.Subscribers))) {
		done, err := receiversOf(ctx, q, p.Ids, name)
		if err != nil {
			return nil, err
		}
		for _, part := range done {
			isDone[part] = true
		}
	}

	var restored, repeated []states.Part
	for i, name := range p.Subscribers {
		part := states.Part{Event: p.Ids[i], Subscriber: name}
		e := stopped.Events[part.Event]
		switch {
		case name == "":
		case e[name].State == stops.Discarded, isDone[part] && e.Of(name).Withholds():
			restored = append(restored, part)
		case isDone[part]:
			repeated = append(repeated, part)
		}
	}
	for request, parts := range map[uuid.NullUUID][]states.Part{{}: restored, {UUID: action, Valid: true}: repeated} {
		queue := batchOf(parts)
		rows, err := q.ResendBatch(ctx, eventsdb.ResendBatchParams{Request: request, Ids: queue.Ids, Subscribers: queue.Subscribers})
		if err != nil {
			return nil, err
		}
		for _, r := range rows {
			sent = append(sent, states.Part{Event: r.OutboxID, Subscriber: r.Subscriber})
		}
	}
	for _, part := range restored {
		stopped.Lift(part.Event, part.Subscriber)
	}
	return states.SortedParts(sent), stopped.Store(ctx, q)
}

// Unbar lets replays and resends by filter include the given deliveries again, if they are
// [states.Withdrawal.Barred]. It returns their number. It sends nothing, and a running replay still
// skips them.
func Unbar(ctx context.Context, db transaction.DB, parts []states.Part, o Order) (n int, err error) {
	defer errtext.Wrap(&err, "restore")
	unbar := func(q *eventsdb.Queries, p partBatch) (lifted []states.Part, err error) {
		if err := lockToStop(ctx, q, p); err != nil {
			return nil, err
		}
		stopped, err := stops.Read(ctx, q, p.Ids)
		if err != nil {
			return nil, err
		}
		for i, name := range p.Subscribers {
			if stop := stopped.Events[p.Ids[i]][name]; stop.State == stops.Barred {
				stopped.Put(p.Ids[i], name, stop.As(stops.Spared))
				lifted = append(lifted, states.Part{Event: p.Ids[i], Subscriber: name})
			}
		}
		if err := q.ExpandPast(ctx, eventsdb.ExpandPastParams(batchOf(lifted))); err != nil {
			return nil, err
		}
		return lifted, stopped.Store(ctx, q)
	}
	return o.applyInBatches(ctx, db, once.ActionID(ctx), inspect.VerbRestore, batchesByID(parts), unbar)
}
