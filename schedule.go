package outbox

import (
	"context"
	"errors"
	"strings"
	"time"

	"github.com/outbox/outbox/internal/publish"
	"github.com/outbox/outbox/internal/publish/validate"
)

// Like [insertSQL], these statements run on any driver. They use the same parameter numbers for
// text, so that [asUTF8] applies to them.
var (
	// The update repeats the parameters, because reading EXCLUDED would require the SELECT
	// privilege on those columns.
	scheduleSQL = strings.ReplaceAll(`
INSERT INTO events.outbox_scheduled (aggregate_type, aggregate_id, event_type, payload, due_at, key)
VALUES (EVENT, COALESCE(NULLIF(convert_from(convert_to($6::text, pg_client_encoding()), 'UTF8'), ''), gen_random_uuid()::text))
ON CONFLICT (key) DO UPDATE
SET (aggregate_type, aggregate_id, event_type, payload, due_at) = (EVENT), scheduled_at = DEFAULT, retry_at = NULL, last_error = NULL
RETURNING true`, "EVENT", "$1::text, $2::text::uuid, $3::text, $4::text::jsonb, $5::text::timestamptz")

	cancelSQL = `
WITH cancelled AS (DELETE FROM events.outbox_scheduled WHERE key = $1::text RETURNING key)
SELECT EXISTS (SELECT FROM cancelled)`
)

const schedulePrivileges = "USAGE ON SCHEMA events, and SELECT (key), INSERT, UPDATE, DELETE ON events.outbox_scheduled"

// Schedule is a delayed [Publish]. If you commit tx, a worker publishes the event once the
// database's clock reaches at. Until then the event blocks no other event. Its id, its OccurredAt
// and its position in the aggregate's order are assigned when it is published.
//
//	due := time.Now().Add(72 * time.Hour)
//	err := outbox.Schedule(ctx, tx, "remind/17", due, PaymentOverdue.Message(17, invoice))
//
// key identifies the event for [Cancel], and has at most 2,048 bytes. Scheduling the same key again
// replaces the waiting event. All services of an outbox share one key space. If key is empty, a
// random key is generated.
//
// Schedule returns the same errors as Publish. The database role needs SELECT (key), INSERT, UPDATE
// and DELETE on events.outbox_scheduled.
func Schedule(ctx context.Context, tx Tx, key string, at time.Time, m Message) error {
	return schedule(ctx, publish.OnPGX(tx), publisherOn(tx), key, at, m)
}

// ScheduleSQL is [Schedule] for database/sql.
func ScheduleSQL(ctx context.Context, tx SQLTx, key string, at time.Time, m Message) error {
	return schedule(ctx, publish.OnSQL(tx), defaultPublisher, key, at, m)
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

func schedule(ctx context.Context, query publish.Query, source publisher, key string, at time.Time, m Message) error {
	r, problems := m.toRow(ctx, -1)
	check := func(field string, err error) {
		if err != nil {
			problems = append(problems, FieldError{Index: -1, Field: field, Err: err})
		}
	}
	if key != "" {
		check("key", validate.Type(key))
	}
	// Round up to a whole microsecond, so that the event is never early.
	dueAt, err := validate.Timestamp(at.Add(time.Microsecond - 1))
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

	source.applyTo(&r, m)
	rows := []row{r}
	ctx, span := startPublishSpan(ctx, rows, false)
	defer span.End()

	payload := rows[0].payload()
	statement := withUTF8Params(scheduleSQL, r.aggregateType, r.eventType, payload)
	err = query(ctx, statement, r.aggregateType, r.aggregateID, r.eventType, payload, dueAt, key).Scan(new(bool))
	if err != nil {
		return failPublishSpan(span, publish.Explain("schedule", schedulePrivileges, err))
	}
	return nil
}

func cancelScheduled(ctx context.Context, query publish.Query, key string) (cancelled bool, err error) {
	if err := validate.Type(key); err != nil {
		return false, &InvalidMessageError{Fields: []FieldError{{Index: -1, Field: "key", Err: err}}}
	}
	if err := query(ctx, withUTF8Params(cancelSQL, key), key).Scan(&cancelled); err != nil {
		return false, publish.Explain("cancel", schedulePrivileges, err)
	}
	return cancelled, nil
}
