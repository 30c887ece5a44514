package admin

import (
	"context"
	"errors"
	"fmt"
	"slices"

	"github.com/google/uuid"
	"github.com/jackc/pgx/v5"

	"github.com/outbox/outbox/db/eventsdb"
	"github.com/outbox/outbox/internal/pg/pgsession"
)

// CopyFunc copies events to a safe place before they are deleted. It is called in the transaction
// tx that deletes them, where they are locked. If it returns an error, nothing is deleted.
//
// What it writes with tx is committed together with the deletion. What it writes elsewhere must be
// safe when it returns, and can be there twice, or without the deletion.
//
// It may take as long as it needs: the transaction has no idle timeout meanwhile. But an open
// transaction holds up VACUUM, pg_repack and a pooler's pause.
type CopyFunc func(ctx context.Context, tx pgx.Tx, ids []int64) error

// copyEvents calls save, which may wait for a disk or a pipe.
func copyEvents(ctx context.Context, tx pgx.Tx, save CopyFunc, ids []int64) error {
	err := pgsession.Callback(ctx, tx, func() error { return save(ctx, tx, ids) })
	if err != nil {
		return fmt.Errorf("copy the events: %w", err)
	}
	return nil
}

// Discard deletes dead letters after copying them. What is no dead letter any more is left alone.
// [Find] and [Choose] find the parts.
//
// A dead letter of one of several subscribers is that subscriber's part alone: the copy has the
// whole event, and the event stays. An event also stays while a named group lacks it.
//
// Discard works in batches, a transaction each. The result counts what was deleted, even if there
// is an error.
func Discard(ctx context.Context, db DB, parts []Part, save CopyFunc, o Order) (discarded int, err error) {
	defer wrapError(&err, "discard")
	if save == nil {
		return 0, errors.New("no function copies the events")
	}
	action := uuid.New()
	err = inBatches(parts, func(p eventsdb.RedriveOwedParams) error {
		var deleted []Part
		err := inTransaction(ctx, db, func(tx pgx.Tx, q *eventsdb.Queries) (err error) {
			deleted, err = discardBatch(ctx, db, tx, p, save)
			if err != nil || len(deleted) == 0 {
				return err
			}
			return o.record(ctx, q, action, VerbDiscard, deleted)
		})
		if err == nil {
			discarded += len(deleted)
		}
		return err
	})
	return discarded, err
}

func discardBatch(ctx context.Context, db DB, tx pgx.Tx, p eventsdb.RedriveOwedParams, save CopyFunc) (deleted []Part, err error) {
	q := queries(tx)
	if err := q.TuneOperation(ctx, lockTimeout.Milliseconds()); err != nil {
		return nil, err
	}
	dead, err := lockFailed(ctx, q, p, true)
	if err != nil {
		return nil, err
	}
	owed, err := q.LockOwedDead(ctx, eventsdb.LockOwedDeadParams(p))
	if err != nil {
		return nil, err
	}
	ids := slices.Clone(dead)
	for _, id := range dead {
		deleted = append(deleted, Part{Event: id})
	}
	var params eventsdb.DiscardOwedParams
	for _, o := range owed {
		ids = append(ids, o.OutboxID)
		deleted = append(deleted, Part{o.OutboxID, o.Subscriber})
		params.Ids = append(params.Ids, o.OutboxID)
		params.Subscribers = append(params.Subscribers, o.Subscriber)
	}
	if len(ids) == 0 {
		return nil, nil
	}
	if err := copyEvents(ctx, tx, save, sortedUnique(ids)); err != nil {
		return nil, err
	}
	if err := setIdleTimeout(ctx, db, q); err != nil {
		return nil, err
	}
	if err := q.DiscardOwed(ctx, params); err != nil {
		return nil, err
	}
	return deleted, q.DiscardBatch(ctx, dead)
}
