package actions

import (
	"context"
	"errors"
	"time"

	"github.com/jackc/pgx/v5"
	"github.com/jackc/pgx/v5/pgtype"

	"github.com/outbox/outbox/internal/operate/inspect"
	"github.com/outbox/outbox/internal/operate/transaction"
	"github.com/outbox/outbox/internal/pg/errtext"
	"github.com/outbox/outbox/internal/pg/eventsdb"
	"github.com/outbox/outbox/internal/pg/once"
)

// CancelScheduled deletes the events that are scheduled under keys. It returns the keys of those
// that were still waiting.
func CancelScheduled(ctx context.Context, db transaction.DB, keys ...string) (cancelled []string, err error) {
	defer errtext.Wrap(&err, "cancel scheduled events")
	err = transaction.WithLockTimeout(ctx, db, func(_ pgx.Tx, q *eventsdb.Queries) error {
		cancelled, err = q.CancelScheduled(ctx, keys)
		return err
	})
	if err != nil {
		return nil, err
	}
	return cancelled, nil
}

// CancelScheduledEvent deletes exactly the scheduled event that an operator has seen, identified by
// its Key and ScheduledAt. It returns [inspect.ErrRescheduled] if that event has since been
// replaced, and [inspect.ErrNotScheduled] if it was published or cancelled.
//
// The audit record contains o.By, the event's type and its due time. It omits the key, the
// aggregate and o.About. Those can identify a person, and admin.Erase could not remove them,
// because it finds audit records only by event id.
func CancelScheduledEvent(ctx context.Context, db transaction.DB, key string, scheduledAt time.Time, o Order) (err error) {
	defer errtext.Wrap(&err, "cancel a scheduled event")
	return transaction.WithLockTimeout(ctx, db, func(_ pgx.Tx, q *eventsdb.Queries) error {
		cancelled, err := q.CancelScheduledVersion(ctx, eventsdb.CancelScheduledVersionParams{
			Key:         key,
			ScheduledAt: pgtype.Timestamptz{Time: scheduledAt, Valid: true},
		})
		if errors.Is(err, pgx.ErrNoRows) {
			return whyNotCancelled(ctx, q, key)
		}
		if err != nil {
			return err
		}

		o.About = cancelled.EventType + ", due " + cancelled.DueAt.Time.UTC().Format(time.RFC3339)
		return o.record(ctx, q, once.ActionID(ctx), inspect.VerbCancel, nil)
	})
}

// whyNotCancelled returns the error for a cancellation that deleted no row.
func whyNotCancelled(ctx context.Context, q *eventsdb.Queries, key string) error {
	successors, err := q.ScheduledByKey(ctx, []string{key})
	switch {
	case err != nil:
		return err
	case len(successors) > 0:
		return inspect.ErrRescheduled
	}
	return inspect.ErrNotScheduled
}
