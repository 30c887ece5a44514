package actions

import (
	"context"
	"errors"
	"fmt"

	"github.com/google/uuid"
	"github.com/jackc/pgx/v5"

	"github.com/outbox/outbox/internal/group/stops"
	"github.com/outbox/outbox/internal/operate/inspect"
	"github.com/outbox/outbox/internal/operate/states"
	"github.com/outbox/outbox/internal/operate/transaction"
	"github.com/outbox/outbox/internal/pg/errtext"
	"github.com/outbox/outbox/internal/pg/eventsdb"
	"github.com/outbox/outbox/internal/pg/once"
	"github.com/outbox/outbox/internal/pg/pgsession"
)

// CopyFunc saves events before they are deleted. admin.CopyFunc states its contract.
type CopyFunc = func(ctx context.Context, tx pgx.Tx, ids []int64) error

// CopyEvents calls save with the idle timeout lifted, because save may block on a disk or a pipe.
func CopyEvents(ctx context.Context, tx pgx.Tx, save CopyFunc, ids []int64) error {
	err := pgsession.Callback(ctx, tx, func() error { return save(ctx, tx, ids) })
	if err != nil {
		return fmt.Errorf("copy the events: %w", err)
	}
	return nil
}

// Discard copies dead letters with save, and then deletes them. It skips deliveries that are no
// longer dead letters. Each [states.Part] identifies one delivery: use [inspect.Find] or
// [inspect.Choose] to get them. save must not be nil.
//
// Only the subscriber's delivery is deleted. The whole event is copied, but it stays in the outbox,
// and is published once no other subscriber waits for it. A row failure goes with its event.
// Replays and resends by filter skip a discarded delivery. [Resend] gets it back.
//
// Discard commits in batches. Even after an error, it returns the number of parts that were
// deleted.
func Discard(ctx context.Context, db transaction.DB, parts []states.Part, save CopyFunc, o Order) (discarded int, err error) {
	defer errtext.Wrap(&err, "discard")
	if save == nil {
		return 0, errors.New("a CopyFunc is required")
	}

	action := once.ActionID(ctx)
	for _, p := range batchesByID(parts) {
		var deleted []states.Part
		err := transaction.WithLockTimeout(ctx, db, func(tx pgx.Tx, q *eventsdb.Queries) (err error) {
			deleted, err = discardBatch(ctx, db, tx, action, p, save)
			if err != nil || len(deleted) == 0 {
				return err
			}
			return o.record(ctx, q, action, inspect.VerbDiscard, deleted)
		})
		if err != nil {
			return discarded, err
		}
		discarded += len(deleted)
	}
	return discarded, nil
}

// discardBatch locks, copies and deletes the dead letters in p, and returns their parts.
func discardBatch(
	ctx context.Context, db transaction.DB, tx pgx.Tx, action uuid.UUID, p partBatch, save CopyFunc,
) (deleted []states.Part, err error) {
	q := transaction.Queries(tx)

	// A dead letter is stored in events.outbox, or for a single subscriber in events.outbox_owed.
	// Lock the two tables in the same order as workers do.
	dead, err := lockFailed(ctx, q, p, true)
	if err != nil {
		return nil, err
	}
	owed, err := q.LockOwedDead(ctx, eventsdb.LockOwedDeadParams(p))
	if err != nil {
		return nil, err
	}

	for _, id := range dead {
		deleted = append(deleted, states.Part{Event: id})
	}
	for _, o := range owed {
		deleted = append(deleted, states.Part{Event: o.OutboxID, Subscriber: o.Subscriber})
	}
	if len(deleted) == 0 {
		return nil, nil
	}

	if err := CopyEvents(ctx, tx, save, states.EventIDs(deleted)); err != nil {
		return nil, err
	}
	if err := transaction.SetIdleTimeout(ctx, db, q); err != nil {
		return nil, err
	}
	if err := storeDiscards(ctx, q, action, deleted); err != nil {
		return nil, err
	}
	owedParts := batchOf(deleted[len(dead):])
	if err := q.DiscardOwed(ctx, eventsdb.DiscardOwedParams(owedParts)); err != nil {
		return nil, err
	}
	return deleted, q.DiscardBatch(ctx, dead)
}

// storeDiscards stores that the given dead letters are discarded. One that was stopped before keeps
// its action, whose undo still reaches it.
func storeDiscards(ctx context.Context, q *eventsdb.Queries, action uuid.UUID, dead []states.Part) error {
	b, err := readStopBatch(ctx, q, action, batchOf(dead))
	if err != nil {
		return err
	}
	for _, s := range b.events {
		for _, l := range b.selected(s) {
			stop := stops.Stop{State: stops.Discarded, Action: action}
			if l.Withdrawal != nil {
				stop.Action = l.Withdrawal.Action
			}
			if b.hasReceived(s, l.Subscriber) {
				stop.State = stops.Barred
			}
			b.put(s, l.Subscriber, stop)
		}
		if whole := b.stops.Events[s.ID][stops.Whole]; whole.State == stops.Dead {
			b.put(s, stops.Whole, whole.As(stops.Discarded))
		}
	}
	return b.stops.Store(ctx, q)
}
