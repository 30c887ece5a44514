package publish

import (
	"context"
	"encoding/json"
	"fmt"
	"slices"
	"strconv"
	"time"

	"github.com/google/uuid"

	"github.com/outbox/outbox/event"
	"github.com/outbox/outbox/internal/lib/spans"
)

// Writer sends rows through one transaction, connection or pool.
type Writer struct {
	query          Query
	publisher      string
	selfCommitting bool // each statement commits by itself, so the ids that it returns are final
}

// SelfCommitting is a transaction that commits after each statement, with immediate constraints.
type SelfCommitting interface{ CommitsEachStatement() }

// PGXWriter returns a writer for pgx.
func PGXWriter(db Querier) Writer {
	_, inTransaction := db.(interface{ Commit(context.Context) error })
	_, commitsEach := db.(SelfCommitting)
	return Writer{OnPGX(db), publisherOn(db), !inTransaction || commitsEach}
}

// SQLWriter returns a writer for database/sql.
func SQLWriter(db SQLQuerier) Writer {
	_, inTransaction := db.(interface{ Commit() error })
	return Writer{OnSQL(db), defaultPublisher, !inTransaction}
}

// Insert writes one event, and returns its id.
func (w Writer) Insert(ctx context.Context, r Row) (int64, error) {
	r.envelope.Metadata.Publisher = w.publisher
	rows := [1]Row{r}
	ctx, span := startPublishSpan(ctx, rows[:], false)
	defer span.End()
	r = rows[0] // The row now carries the span's trace context.

	var id int64
	payload := r.Payload()
	statement := r.insertStatement(payload, w.selfCommitting)
	err := w.query(ctx, statement, r.aggregateType, r.aggregateID, r.eventType, payload, r.occurredAt).Scan(&id)
	if err != nil {
		return 0, failPublishSpan(span, Explain("publish", publishPrivileges, err))
	}
	if span.IsRecording() {
		span.SetAttributes(spans.EventID.Int64(id))
	}
	return id, nil
}

// InsertBatch writes at least one event, and returns the ids in the order of the rows.
func (w Writer) InsertBatch(ctx context.Context, rows []Row) ([]int64, error) {
	for i := range rows {
		rows[i].envelope.Metadata.Publisher = w.publisher
	}
	ctx, span := startPublishSpan(ctx, rows, true)
	defer span.End()
	ids, err := w.insertBatch(ctx, rows)
	if err != nil {
		return nil, failPublishSpan(span, err)
	}
	return ids, nil
}

func (w Writer) insertBatch(ctx context.Context, rows []Row) ([]int64, error) {
	var aggregateTypes, aggregateIDs, eventTypes, payloads, occurredAts Array
	for i := range rows {
		r := &rows[i]
		payload := r.Payload()
		aggregateTypes.Add(&r.aggregateType)
		aggregateIDs.Add(&r.aggregateID)
		eventTypes.Add(&r.eventType)
		payloads.Add(&payload)
		occurredAts.Add(r.occurredAt)
	}

	aggregateTypesText := aggregateTypes.String()
	eventTypesText := eventTypes.String()
	payloadsText := payloads.String()
	args := []any{aggregateTypesText, aggregateIDs.String(), eventTypesText, payloadsText, occurredAts.String()}
	locking := slices.ContainsFunc(rows, func(r Row) bool { return r.lockAggregate })
	if locking {
		var locks Array
		for i := range rows {
			locks.Add(new(strconv.FormatBool(rows[i].lockAggregate)))
		}
		args = append(args, locks.String())
	}
	statement := withUTF8Params(batchStatement(locking, w.selfCommitting), aggregateTypesText, eventTypesText, payloadsText)
	var idsJSON string
	err := w.query(ctx, statement, args...).Scan(&idsJSON)
	if err != nil {
		return nil, Explain("publish batch", publishPrivileges, err)
	}

	var ids []int64
	if err := json.Unmarshal([]byte(idsJSON), &ids); err != nil {
		return nil, fmt.Errorf("publish batch: read ids: %w", err)
	}
	if len(ids) != len(rows) {
		return nil, fmt.Errorf("publish batch: %d of %d events were inserted: does a trigger on events.outbox skip rows?", len(ids), len(rows))
	}
	return ids, nil
}

// LookupPublicID returns the public id of the event with the given id.
func LookupPublicID(ctx context.Context, query Query, id int64) (uuid.UUID, error) {
	var namespace uuid.UUID
	var occurredAt int64 // in microseconds, because the caller may read times in any way
	var mayBeRenumbered bool
	var renumbering []byte
	err := query(ctx, publicIDSQL, id).Scan(&namespace, &occurredAt, &mayBeRenumbered, new(bool))
	if err == nil && mayBeRenumbered {
		err = query(ctx, renumberingSQL, id).Scan(&renumbering)
	}
	if err != nil {
		return uuid.Nil, Explain(fmt.Sprintf("look up the public id of event %d", id), lookupPrivileges, err)
	}
	return event.PublicID(namespace, event.ParseRenumbering(renumbering).FirstID(id), time.UnixMicro(occurredAt)), nil
}

// These are the privileges that the message of a permission error asks the user to grant.
const (
	publishPrivileges = "USAGE ON SCHEMA events, USAGE ON SEQUENCE events.outbox_id_seq (or the id's sequence of another name), and ON events.outbox " +
		"INSERT (aggregate_type, aggregate_id, event_type, payload, occurred_at) and SELECT (id, occurred_at); " +
		"without a transaction, also EXECUTE ON FUNCTION events.outbox_take_turns"
	lookupPrivileges = "USAGE ON SCHEMA events, SELECT (id, occurred_at) ON events.outbox and SELECT ON events.outbox_meta"
)
