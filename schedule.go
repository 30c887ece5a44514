package outbox

import (
	"context"
	"errors"
	"strings"
	"time"

	"github.com/outbox/outbox/internal/pg/insert"
)

// These statements run on any driver, like [insertSQL], and have their texts in the same
// parameters.
var (
	scheduleSQL = strings.ReplaceAll(`
INSERT INTO events.outbox_scheduled (aggregate_type, aggregate_id, event_type, payload, due_at, key)
VALUES (EVENT, COALESCE(NULLIF(convert_from(convert_to($6::text, pg_client_encoding()), 'UTF8'), ''), gen_random_uuid()::text))
ON CONFLICT (key) DO UPDATE
SET (aggregate_type, aggregate_id, event_type, payload, due_at) = (EVENT), scheduled_at = DEFAULT, retry_at = NULL, last_error = NULL
RETURNING true`, "EVENT", "$1::text, $2::text::uuid, $3::text, $4::text::jsonb, $5::text::timestamptz")  // EXCLUDED needs SELECT

	cancelSQL = `
WITH cancelled AS (DELETE FROM events.outbox_scheduled WHERE key = $1::text RETURNING key)
SELECT EXISTS (SELECT FROM cancelled)`
)

const schedulerNeeds = "USAGE ON SCHEMA events, and SELECT (key), INSERT, UPDATE, DELETE ON events.outbox_scheduled"

// Schedule is [Publish] for later: if you commit tx, a worker publishes the event once the
// database's clock has reached at. Until then the event blocks nothing. It gets its id, its
// OccurredAt and its place in the aggregate's order when it is published.
//
//	err := outbox.Schedule(ctx, tx, "remind/17", time.Now().Add(72*time.Hour), PaymentOverdue.Message(17, invoice))
//
// key names the event for [Cancel], in at most 2,048 bytes. A waiting event with the same key is
// replaced. All services of an outbox share the keys. An empty key becomes a random one.
//
// Errors are those of Publish. The role needs SELECT (key), INSERT, UPDATE and DELETE on
// events.outbox_scheduled.
func Schedule(ctx context.Context, tx Tx, key string, at time.Time, m Message) error {
	return schedule(ctx, insert.OnPGX(tx), publisherOn(tx), key, at, m)
}

// ScheduleSQL is [Schedule] for database/sql.
func ScheduleSQL(ctx context.Context, tx SQLTx, key string, at time.Time, m Message) error {
	return schedule(ctx, insert.OnSQL(tx), program, key, at, m)
}

// Cancel takes back the event that was scheduled under a key. True means that the event is never
// delivered, if you commit tx. False means that it is published already, or that tx sees no event
// with this key. So a handler should check that its event still applies.
//
// A key that [Schedule] cannot have stored returns an [InvalidMessageError].
func Cancel(ctx context.Context, tx Tx, key string) (bool, error) {
	return cancelScheduled(ctx, insert.OnPGX(tx), key)
}

// CancelSQL is [Cancel] for database/sql.
func CancelSQL(ctx context.Context, tx SQLTx, key string) (bool, error) {
	return cancelScheduled(ctx, insert.OnSQL(tx), key)
}

func schedule(ctx context.Context, query insert.Query, by publisher, key string, at time.Time, m Message) error {
	r, problems := m.row(ctx, -1)
	check := func(field string, err error) {
		if err != nil {
			problems = append(problems, FieldError{Index: -1, Field: field, Err: err})
		}
	}
	if key != "" {
		check("key", insert.CheckType(key))
	}
	dueAt, err := insert.Timestamp(at.Add(time.Microsecond - 1)) // rounds up: never early
	if at.IsZero() {
		err = errors.New("is the zero time")
	}
	check("at", err)
	if !m.OccurredAt.IsZero() {
		check("occurred_at", errors.New("is set, but a scheduled event occurs when it is due"))
	}
	if problems != nil {
		return &InvalidMessageError{Fields: problems}
	}
	by.complete(&r, m)
	rows := []row{r}
	ctx, span := startPublishSpan(ctx, rows, false)
	defer span.End()
	payload := rows[0].payload()
	err = query(ctx, inUTF8(scheduleSQL, r.aggregateType, r.eventType, payload), r.aggregateType, r.aggregateID, r.eventType, payload, dueAt, key).Scan(new(bool))
	if err != nil {
		return failPublishSpan(span, insert.Explain("schedule", schedulerNeeds, err))
	}
	return nil
}

func cancelScheduled(ctx context.Context, query insert.Query, key string) (cancelled bool, err error) {
	if err := insert.CheckType(key); err != nil {
		return false, &InvalidMessageError{Fields: []FieldError{{Index: -1, Field: "key", Err: err}}}
	}
	if err := query(ctx, inUTF8(cancelSQL, key), key).Scan(&cancelled); err != nil {
		return false, insert.Explain("cancel", schedulerNeeds, err)
	}
	return cancelled, nil
}
