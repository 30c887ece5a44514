package admin

import (
	"context"
	"encoding/json"
	"errors"
	"time"

	"github.com/google/uuid"
	"github.com/jackc/pgx/v5"
	"github.com/jackc/pgx/v5/pgtype"

	"github.com/outbox/outbox/db/eventsdb"
)

var (
	// ErrNotScheduled is returned if no event is scheduled under the given key.
	ErrNotScheduled = errors.New("no event is scheduled under this key")
	// ErrRescheduled is returned by [CancelScheduledEvent] if another event has replaced the one to
	// cancel.
	ErrRescheduled = errors.New("the event was rescheduled")
)

// ShowScheduled returns the event that is scheduled under key, or [ErrNotScheduled]. It reads the
// event's payload only if withPayload is set.
func ShowScheduled(
	ctx context.Context, db DB, key string, withPayload bool,
) (e ScheduledEvent, payload json.RawMessage, err error) {
	defer wrapError(&err, "show a scheduled event")
	err = withReadTx(ctx, db, func(q *eventsdb.Queries) error {
		now, err := beginScheduledLookup(ctx, q)
		if err != nil {
			return err
		}
		events, err := readScheduled(ctx, q, []string{key}, now)
		if err != nil {
			return err
		}
		if len(events) == 0 {
			return ErrNotScheduled
		}
		e = events[0]
		if withPayload {
			payload, err = q.ScheduledPayload(ctx, key)
		}
		return err
	})
	return e, payload, err
}

// CancelScheduledEvent deletes exactly the scheduled event that an operator has seen, identified by
// its Key and ScheduledAt. It returns [ErrRescheduled] if that event has since been replaced, and
// [ErrNotScheduled] if it was published or cancelled.
//
// The audit record contains o.By, the event's type and its due time. It omits the key, the
// aggregate and o.About. Those can identify a person, and [Erase] could not remove them, because it
// finds audit records only by event id.
func CancelScheduledEvent(ctx context.Context, db DB, key string, scheduledAt time.Time, o Order) (err error) {
	defer wrapError(&err, "cancel a scheduled event")
	return withLockTimeout(ctx, db, func(_ pgx.Tx, q *eventsdb.Queries) error {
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
		return o.record(ctx, q, uuid.New(), VerbCancel, nil)
	})
}

// whyNotCancelled returns the error for a cancellation that deleted no row.
func whyNotCancelled(ctx context.Context, q *eventsdb.Queries, key string) error {
	successors, err := q.ScheduledByKey(ctx, []string{key})
	switch {
	case err != nil:
		return err
	case len(successors) > 0:
		return ErrRescheduled
	}
	return ErrNotScheduled
}
