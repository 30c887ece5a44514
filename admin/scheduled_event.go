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
	// ErrNotScheduled is returned for a key under which no event waits.
	ErrNotScheduled = errors.New("no event is scheduled under this key")
	// ErrRescheduled is returned by [CancelScheduledEvent] if another event has taken the key.
	ErrRescheduled = errors.New("the event was rescheduled")
)

// ShowScheduled returns the event that waits under a key, or [ErrNotScheduled]. It reads the
// event's envelope only if withPayload is set.
func ShowScheduled(ctx context.Context, db DB, key string, withPayload bool) (e ScheduledEvent, payload json.RawMessage, err error) {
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

// CancelScheduledEvent deletes the event that an operator has seen, named by its Key and
// ScheduledAt. It returns [ErrRescheduled] if that event was replaced since, and [ErrNotScheduled]
// if it was published or cancelled.
//
// The record of the action has o.By, the event's type and its due time. It has neither the key nor
// the aggregate nor o.About: these can name a person, and [Erase] finds records only by event ids.
func CancelScheduledEvent(ctx context.Context, db DB, key string, scheduledAt time.Time, o Order) (err error) {
	defer wrapError(&err, "cancel a scheduled event")
	return inTransaction(ctx, db, func(_ pgx.Tx, q *eventsdb.Queries) error {
		if err := q.TuneOperation(ctx, lockTimeout.Milliseconds()); err != nil {
			return err
		}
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
