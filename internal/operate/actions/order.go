package actions

import (
	"context"
	"strings"

	"github.com/google/uuid"
	"github.com/jackc/pgx/v5"

	"github.com/outbox/outbox/internal/operate/inspect"
	"github.com/outbox/outbox/internal/operate/states"
	"github.com/outbox/outbox/internal/operate/transaction"
	"github.com/outbox/outbox/internal/pg/eventsdb"
	"github.com/outbox/outbox/internal/pg/once"
)

// Order is the caller's input to the audit record of an action: who asked for it, and how the
// events were chosen. The zero value is valid.
type Order struct {
	// By names the operator, such as "ana@example.com". Defaults to the database role.
	By string
	// About says how the events were chosen, such as "error contains 503".
	About string
}

// record writes the audit record of an action. q must be the transaction that makes the change, so
// that both are committed together. Call it after the change, with the id from [once.ActionID].
func (o Order) record(ctx context.Context, q *eventsdb.Queries, action uuid.UUID, verb inspect.Verb, parts []states.Part) error {
	if err := once.Claim(ctx, q); err != nil {
		return err
	}
	changed := batchOf(parts)
	return q.RecordAction(ctx, eventsdb.RecordActionParams{
		ID:          action,
		Verb:        string(verb),
		Operator:    strings.ToValidUTF8(o.By, "\uFFFD"),
		About:       o.About,
		OutboxIds:   changed.Ids,
		Subscribers: changed.Subscribers,
	})
}

// RecordErasure writes the audit record of an erasure, within its transaction.
func RecordErasure(ctx context.Context, q *eventsdb.Queries, action uuid.UUID, o Order) error {
	return o.record(ctx, q, action, inspect.VerbErase, nil)
}

// recordIfAny is like [Order.record], but records nothing for no parts.
func (o Order) recordIfAny(ctx context.Context, q *eventsdb.Queries, action uuid.UUID, verb inspect.Verb, parts []states.Part) error {
	if len(parts) == 0 {
		return nil
	}
	return o.record(ctx, q, action, verb, parts)
}

// applyInBatches calls change for each of the batches, in one transaction per batch. It writes an
// audit record for the parts that change returns, and returns how many of them were committed.
func (o Order) applyInBatches(
	ctx context.Context,
	db transaction.DB,
	action uuid.UUID,
	verb inspect.Verb,
	batches []partBatch,
	change func(*eventsdb.Queries, partBatch) ([]states.Part, error),
) (n int, err error) {
	for _, p := range batches {
		var changed []states.Part
		err := transaction.ChangeDeliveries(ctx, db, func(_ pgx.Tx, q *eventsdb.Queries) (err error) {
			changed, err = change(q, p)
			if err != nil {
				return err
			}
			return o.recordIfAny(ctx, q, action, verb, changed)
		})
		if err != nil {
			return n, err
		}
		n += len(changed)
	}
	return n, nil
}
