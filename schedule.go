package outbox

import (
	"context"
	"time"

	"github.com/outbox/outbox/internal/publish"
	"github.com/outbox/outbox/internal/publish/validate"
)

// Schedule is a delayed [Publish]. If you commit tx, a worker publishes the event once the
// database's clock reaches the given time. Until then the event blocks no other event. Its id, its
// OccurredAt and its position in the aggregate's order are assigned when it is published.
//
//	due := time.Now().Add(72 * time.Hour)
//	err := outbox.Schedule(ctx, tx, "remind/17", due, PaymentOverdue.Message(17, invoice))
//
// key identifies the event for [Cancel], and has at most 2,048 bytes. Scheduling the same key again
// replaces the waiting event, and fails with SQLSTATE 23505 if both its type and its aggregate
// differ. All services of an outbox share one key space. If key is empty, a random key is
// generated.
//
// Schedule returns the same errors as Publish. The database role needs SELECT (key), INSERT, UPDATE
// and DELETE on events.outbox_scheduled.
func Schedule(ctx context.Context, tx Tx, key string, at time.Time, m Message) error {
	return schedule(ctx, publish.PGXWriter(tx), key, at, m)
}

// ScheduleSQL is [Schedule] for database/sql.
func ScheduleSQL(ctx context.Context, tx SQLTx, key string, at time.Time, m Message) error {
	return schedule(ctx, publish.SQLWriter(tx), key, at, m)
}

// Cancel deletes the event that was scheduled under key, and reports whether it found one. If it
// did, and you commit tx, the event is never delivered. A result of false means that the event is
// already published, or that tx sees no event with that key. Since a cancellation can come too
// late, handlers should check that their event still applies.
//
// An empty or invalid key returns an [InvalidMessageError].
func Cancel(ctx context.Context, tx Tx, key string) (bool, error) {
	return cancelScheduled(ctx, publish.OnPGX(tx), key)
}

// CancelSQL is [Cancel] for database/sql.
func CancelSQL(ctx context.Context, tx SQLTx, key string) (bool, error) {
	return cancelScheduled(ctx, publish.OnSQL(tx), key)
}

func schedule(ctx context.Context, w publish.Writer, key string, at time.Time, m Message) error {
	row, problems := publish.CheckScheduled(ctx, key, at, m.inContext(ctx))
	if problems != nil {
		return invalid(problems)
	}
	return w.Schedule(ctx, key, row)
}

func cancelScheduled(ctx context.Context, query publish.Query, key string) (bool, error) {
	if err := validate.Type(key); err != nil {
		return false, invalid(publish.Problems{{Field: "key", Err: err}})
	}
	return publish.Cancel(ctx, query, key)
}
