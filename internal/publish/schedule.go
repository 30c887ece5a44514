package publish

import (
	"context"
	"errors"
	"strings"
	"time"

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

// CheckScheduled is [Check] for an event that is due at a later time.
func CheckScheduled(ctx context.Context, key string, at time.Time, m Message) (Row, Problems) {
	r, problems := Check(ctx, m)
	if key != "" {
		problems.add("key", validate.Type(key))
	}
	// Round up to a whole microsecond, so that the event is never early.
	dueAt, err := validate.Timestamp(at.Add(time.Microsecond - 1))
	if at.IsZero() {
		err = errors.New("is the zero time")
	}
	problems.add("at", err)
	if !m.OccurredAt.IsZero() {
		problems.add("occurred_at", errors.New("is set, but a scheduled event occurs when it is due"))
	}
	r.occurredAt = dueAt // A scheduled event occurs when it is due.
	return r, problems
}

// Schedule stores a row from [CheckScheduled] under key.
func (w Writer) Schedule(ctx context.Context, key string, r Row) error {
	r.envelope.Metadata.Publisher = w.publisher
	rows := []Row{r}
	ctx, span := startPublishSpan(ctx, rows, false)
	defer span.End()

	payload := rows[0].Payload()
	statement := withUTF8Params(scheduleSQL, r.aggregateType, r.eventType, payload)
	err := w.query(ctx, statement, r.aggregateType, r.aggregateID, r.eventType, payload, r.occurredAt, key).Scan(new(bool))
	if err != nil {
		return failPublishSpan(span, Explain("schedule", schedulePrivileges, err))
	}
	return nil
}

// Cancel deletes the event that is scheduled under a valid key, and reports whether there was one.
func Cancel(ctx context.Context, query Query, key string) (cancelled bool, err error) {
	if err := query(ctx, withUTF8Params(cancelSQL, key), key).Scan(&cancelled); err != nil {
		return false, Explain("cancel", schedulePrivileges, err)
	}
	return cancelled, nil
}
