package inbox

import (
	"context"
	"encoding/base64"
	"fmt"
	"slices"
	"strconv"
	"strings"

	"github.com/outbox/outbox"
	"github.com/outbox/outbox/internal/pg/insert"
	"github.com/outbox/outbox/sink/cloudevent"
)

// receiveSQL is one statement for any number of events. All parameters are text, as in Publish.
//
// Two transactions remember their events in the same order, so that they cannot wait for each
// other. IS TRUE makes PostgreSQL look up what is new in a hash table: a join could compare each
// event with each other.
//
// $8 has the fingerprints of signed requests, and $9 the positions of their events. An event with a
// known fingerprint is left out. Its id is not remembered, because another event may have that id.
//
// If a trigger skips a row, the event must not be remembered as received. Plain SQL cannot raise an
// error, so a cast fails with the reason as its text.
const receiveSQL = `
WITH signed AS (
    INSERT INTO events.outbox_received (source, id)
    SELECT '', f.id FROM unnest($8::text[]) AS f (id) ORDER BY f.id COLLATE "C"
    ON CONFLICT (source, id) DO NOTHING
    RETURNING id
), new AS (
    INSERT INTO events.outbox_received (source, id)
    SELECT m.source, m.id FROM unnest($1::text[], $2::text[]) WITH ORDINALITY AS m (source, id, position)
    WHERE m.position <> ALL (ARRAY(
        SELECT f.position::bigint FROM unnest($8::text[], $9::text[]) AS f (id, position)
        WHERE f.id NOT IN (SELECT signed.id FROM signed)))
    ORDER BY m.source, m.id
    ON CONFLICT (source, id) DO NOTHING
    RETURNING source, id
), inserted AS (
    INSERT INTO events.outbox (aggregate_type, aggregate_id, event_type, payload, occurred_at)
    SELECT m.aggregate_type, m.aggregate_id::uuid, m.event_type, m.payload::jsonb, COALESCE(m.occurred_at::timestamptz, now())
    FROM unnest($1::text[], $2::text[], $3::text[], $4::text[], $5::text[], $6::text[], $7::text[])
        WITH ORDINALITY AS m (source, id, aggregate_type, aggregate_id, event_type, payload, occurred_at, position)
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
	encodeKeys, err := mustEncodeKeys(ctx, query, rows)
	if err != nil {
		return 0, insert.Explain("receive", receiverNeeds, err)
	}
	var sources, ids, aggregateTypes, aggregateIDs, eventTypes, payloads, occurredAts insert.Array
	var fingerprints, positions []string // neither needs quotes
	known := make(map[key]bool, len(rows))
	for _, r := range rows {
		position := 0
		if !known[r.key] {
			known[r.key] = true
			position = len(known)
		}
		for _, f := range r.fingerprints {
			fingerprints = append(fingerprints, f)
			positions = append(positions, strconv.Itoa(position))
		}
		if position == 0 {
			continue
		}
		sources.Add(&r.source)
		ids.Add(&r.id)
		aggregateTypes.Add(&r.aggregateType)
		aggregateIDs.Add(&r.aggregateID)
		eventTypes.Add(&r.eventType)
		if encodeKeys && r.payloadWithEncodedKey != "" {
			payloads.Add(&r.payloadWithEncodedKey)
		} else {
			payloads.Add(&r.payload)
		}
		occurredAts.Add(r.occurredAt)
	}
	statement, args := inUTF8(statement, sources.String(), ids.String(), aggregateTypes.String(), aggregateIDs.String(),
		eventTypes.String(), payloads.String(), occurredAts.String(),
		"{"+strings.Join(fingerprints, ",")+"}", "{"+strings.Join(positions, ",")+"}")
	if err := query(ctx, statement, args...).Scan(&stored); err != nil {
		return 0, insert.Explain("receive", receiverNeeds, err)
	}
	return stored, nil
}

// inUTF8 returns a statement with up to nine parameters, and its arguments. It encodes them unless
// all are ASCII, which is the same in every encoding and saves the server the conversions.
func inUTF8(statement string, texts ...string) (string, []any) {
	encoded := slices.ContainsFunc(texts, insert.Multibyte)
	args := make([]any, len(texts))
	for n, text := range texts {
		if encoded {
			parameter := fmt.Sprint("$", n+1)
			statement = strings.ReplaceAll(statement, parameter, "convert_from(decode("+parameter+"::text, 'base64'), 'UTF8')")
			text = encode(text)
		}
		args[n] = text
	}
	return statement, args
}

// encode returns a parameter in base64. The server would read other text in the connection's
// client_encoding, which on a pool of the user is that of the database.
func encode(text string) string { return base64.StdEncoding.EncodeToString([]byte(text)) }
