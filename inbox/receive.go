package inbox

import (
	"context"
	"encoding/base64"
	"fmt"
	"slices"
	"strconv"
	"strings"

	"github.com/outbox/outbox"
	"github.com/outbox/outbox/internal/lib/sanitise"
	"github.com/outbox/outbox/internal/publish"
	"github.com/outbox/outbox/sink/cloudevent"
)

// receiveSQL inserts any number of events into events.outbox, except those that
// events.outbox_received already lists, and returns the number inserted. All parameters are passed
// as text, as in Publish. $1 to $7 are arrays with one element for each event.
//
// The inserts into events.outbox_received are sorted, so that concurrent transactions cannot
// deadlock. IS TRUE makes PostgreSQL look up the new events in a hash table. Without it, the
// planner could choose a join that takes quadratic time.
//
// $8 holds the fingerprints of signed requests (see verify), and $9 the positions of their events.
// An event with a known fingerprint is skipped. Its id is not recorded, because a genuine event may
// have that id.
//
// If a trigger skips a row, the event must not be recorded as received. Plain SQL cannot raise an
// error, so the statement fails by casting the error message to bigint.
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
SELECT CASE WHEN n = (SELECT count(*) FROM new) THEN n::text ELSE '` + skipsRows + `' END::bigint
FROM (SELECT count(*) AS n FROM inserted) AS stored`

const skipsRows = "a trigger on events.outbox skips rows"

const receiverPrivileges = "the publisher's privileges, and SELECT and INSERT ON events.outbox_received"

// Receive stores events of another service in the transaction tx, in order. It skips events that
// were received before, and returns the number of new ones. Once you commit tx, the service's own
// worker handles them.
//
// If an event fails validation, errors.Is(err, [outbox.ErrInvalidMessage]) is true, and nothing was
// sent to the database. Any other error may have aborted the transaction: roll it back.
//
// The role needs the privileges of a publisher, and SELECT and INSERT on events.outbox_received.
func Receive(ctx context.Context, tx outbox.Tx, events ...*cloudevent.Event) (stored int, err error) {
	return receive(ctx, publish.OnPGX(tx), events)
}

// ReceiveSQL is [Receive] for database/sql.
func ReceiveSQL(ctx context.Context, tx outbox.SQLTx, events ...*cloudevent.Event) (stored int, err error) {
	return receive(ctx, publish.OnSQL(tx), events)
}

func receive(ctx context.Context, query publish.Query, events []*cloudevent.Event) (int, error) {
	rows := make([]*row, len(events))
	var problems []outbox.FieldError
	for i, e := range events {
		r, fieldErrs := newRow(e, i)
		problems = append(problems, fieldErrs...)
		rows[i] = r
	}
	if problems != nil {
		return 0, &outbox.InvalidMessageError{Fields: problems}
	}
	return insertRows(ctx, query, receiveSQL, rows)
}

// insertRows runs statement, which is receiveSQL or durableSQL, and returns the number of new
// events.
func insertRows(ctx context.Context, query publish.Query, statement string, rows []*row) (stored int, err error) {
	if len(rows) == 0 {
		return 0, nil
	}
	encodeKeys, err := mustEncodeKeys(ctx, query, rows)
	if err != nil {
		return 0, publish.Explain("receive", receiverPrivileges, err)
	}

	var sources, ids, aggregateTypes, aggregateIDs, eventTypes, payloads, occurredAts publish.Array
	var fingerprints, positions []string // array elements that never need quoting
	seen := make(map[key]bool, len(rows))
	for _, r := range rows {
		// Positions start at 1. A duplicate within rows gets 0, which records only its
		// fingerprints.
		position := 0
		if !seen[r.key] {
			seen[r.key] = true
			position = len(seen)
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

	statement, args := withUTF8Parameters(statement, sources.String(), ids.String(), aggregateTypes.String(), aggregateIDs.String(),
		eventTypes.String(), payloads.String(), occurredAts.String(),
		"{"+strings.Join(fingerprints, ",")+"}", "{"+strings.Join(positions, ",")+"}")
	if err := query(ctx, statement, args...).Scan(&stored); err != nil {
		if strings.Contains(err.Error(), skipsRows) { // Explain would take it for a payload's value.
			return 0, sanitise.Redacted("receive: "+skipsRows, err)
		}
		return 0, publish.Explain("receive", receiverPrivileges, err)
	}
	return stored, nil
}

// withUTF8Parameters makes a statement with up to nine parameters independent of the connection's
// encoding. It encodes the arguments in base64, and rewrites the statement to decode them. If all
// arguments are ASCII, which is the same in every encoding, it saves the server that work.
func withUTF8Parameters(statement string, texts ...string) (string, []any) {
	encoded := slices.ContainsFunc(texts, publish.Multibyte)
	args := make([]any, len(texts))
	for n, text := range texts {
		if encoded {
			parameter := fmt.Sprint("$", n+1)
			statement = strings.ReplaceAll(statement, parameter, "convert_from(decode("+parameter+"::text, 'base64'), 'UTF8')")
			text = encodeBase64(text)
		}
		args[n] = text
	}
	return statement, args
}

// encodeBase64 encodes a parameter. The server would interpret plain text in the connection's
// client_encoding, which on the service's pool is the database's encoding and may not be UTF-8.
func encodeBase64(text string) string { return base64.StdEncoding.EncodeToString([]byte(text)) }
