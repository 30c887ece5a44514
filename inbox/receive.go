package inbox

import (
	"context"
	"encoding/base64"

	"github.com/outbox/outbox"
	"github.com/outbox/outbox/internal/insert"
	"github.com/outbox/outbox/sink/cloudevent"
)

// receiveSQL is one statement for any number of events. All parameters are text, as in Publish.
//
// Two transactions remember their events in the same order, so that they cannot wait for each
// other. IS TRUE makes PostgreSQL look up what is new in a hash table: a join could compare each
// event with each other.
//
// If a trigger skips a row, the event must not be remembered as received. Plain SQL cannot raise an
// error, so a cast fails with the reason as its text.
const receiveSQL = `
WITH m AS (
    SELECT * FROM unnest(
        convert_from(decode($1::text, 'base64'), 'UTF8')::text[],
        convert_from(decode($2::text, 'base64'), 'UTF8')::text[],
        convert_from(decode($3::text, 'base64'), 'UTF8')::text[],
        $4::text::text[],
        convert_from(decode($5::text, 'base64'), 'UTF8')::text[],
        convert_from(decode($6::text, 'base64'), 'UTF8')::text[],
        $7::text::text[]
    ) WITH ORDINALITY AS m (source, id, aggregate_type, aggregate_id, event_type, payload, occurred_at, position)
), new AS (
    INSERT INTO events.outbox_received (source, id)
    SELECT m.source, m.id FROM m ORDER BY m.source, m.id
    ON CONFLICT (source, id) DO NOTHING
    RETURNING source, id
), inserted AS (
    INSERT INTO events.outbox (aggregate_type, aggregate_id, event_type, payload, occurred_at)
    SELECT m.aggregate_type, m.aggregate_id::uuid, m.event_type, m.payload::jsonb, COALESCE(m.occurred_at::timestamptz, now())
    FROM m
    WHERE ((m.source, m.id) IN (SELECT new.source, new.id FROM new)) IS TRUE
    ORDER BY m.position
    RETURNING 1
)
SELECT CASE WHEN n = (SELECT count(*) FROM new) THEN n::text ELSE 'a trigger on events.outbox skips rows' END::bigint
FROM (SELECT count(*) AS n FROM inserted) AS stored`

const receiverNeeds = "the publisher's privileges, and SELECT and INSERT ON events.outbox_received"

// Receive stores events of another service in the transaction tx, in their order. It leaves out
// those that were received before, and returns how many are new. Once you commit tx, the service's
// own worker handles them.
//
// If an event can never be stored, errors.Is(err, [outbox.ErrInvalidMessage]) is true, and nothing
// was sent to the database. Any other error has aborted the transaction: roll it back.
//
// The role needs the privileges of a publisher, and SELECT and INSERT on events.outbox_received.
func Receive(ctx context.Context, tx outbox.Tx, events ...*cloudevent.Event) (stored int, err error) {
	return receive(ctx, insert.OnPGX(tx), events)
}

// ReceiveSQL is [Receive] for database/sql.
func ReceiveSQL(ctx context.Context, tx outbox.SQLTx, events ...*cloudevent.Event) (stored int, err error) {
	return receive(ctx, insert.OnSQL(tx), events)
}

func receive(ctx context.Context, query insert.Query, events []*cloudevent.Event) (int, error) {
	rows := make([]*row, len(events))
	var problems []outbox.FieldError
	for i, e := range events {
		r, wrong := newRow(e, i)
		problems = append(problems, wrong...)
		rows[i] = r
	}
	if problems != nil {
		return 0, &outbox.InvalidMessageError{Fields: problems}
	}
	return store(ctx, query, receiveSQL, rows)
}

// store stores rows in one statement, and returns how many are new.
func store(ctx context.Context, query insert.Query, statement string, rows []*row) (stored int, err error) {
	if len(rows) == 0 {
		return 0, nil
	}
	var sources, ids, aggregateTypes, aggregateIDs, eventTypes, payloads, occurredAts insert.Array
	known := make(map[[2]string]bool, len(rows))
	for _, r := range rows {
		if key := [2]string{r.source, r.id}; known[key] {
			continue
		} else {
			known[key] = true
		}
		sources.Add(&r.source)
		ids.Add(&r.id)
		aggregateTypes.Add(&r.aggregateType)
		aggregateIDs.Add(&r.aggregateID)
		eventTypes.Add(&r.eventType)
		payloads.Add(&r.payload)
		occurredAts.Add(r.occurredAt)
	}
	err = query(ctx, statement, encode(sources.String()), encode(ids.String()), encode(aggregateTypes.String()), aggregateIDs.String(),
		encode(eventTypes.String()), encode(payloads.String()), occurredAts.String()).Scan(&stored)
	if err != nil {
		return 0, insert.Explain("receive", receiverNeeds, err)
	}
	return stored, nil
}

// encode returns a parameter in base64. The server would read other text in the connection's
// client_encoding, which on a pool of the user is that of the database.
func encode(text string) string { return base64.StdEncoding.EncodeToString([]byte(text)) }
