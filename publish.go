package outbox

import (
	"context"
	"database/sql"
	"encoding/json"
	"fmt"
	"slices"
	"strconv"
	"time"

	"github.com/google/uuid"
	"github.com/jackc/pgx/v5"

	"github.com/outbox/outbox/event"
	"github.com/outbox/outbox/internal/lib/spans"
	"github.com/outbox/outbox/internal/publish"
)

// Querier runs a query through pgx. It is implemented by pgx.Tx, *pgx.Conn and *pgxpool.Pool.
type Querier interface {
	QueryRow(ctx context.Context, sql string, args ...any) pgx.Row
}

// Tx is the transaction that [Publish] writes in: a pgx.Tx or a *pgxpool.Tx. Pools and connections
// do not implement it, so passing one by mistake is a compile error.
type Tx interface {
	Querier
	Commit(ctx context.Context) error
	Rollback(ctx context.Context) error
}

// SQLQuerier runs a query through database/sql. It is implemented by *sql.Tx, *sql.Conn and
// *sql.DB.
type SQLQuerier interface {
	QueryRowContext(ctx context.Context, query string, args ...any) *sql.Row
}

// SQLTx is the transaction that [PublishSQL] writes in: a *sql.Tx over pgx/v5/stdlib or lib/pq.
// Libraries built on database/sql work too. If tx is the library's own transaction, call:
//
//	sqlx   outbox.PublishSQL(ctx, tx, m)
//	bun    outbox.PublishSQL(ctx, tx.Tx, m)
//	gorm   outbox.PublishSQL(ctx, tx.Statement.ConnPool.(outbox.SQLTx), m)
//
// gorm has one type for databases and transactions, so its type assertion panics outside a
// transaction.
type SQLTx interface {
	SQLQuerier
	Commit() error
	Rollback() error
}

// Publish writes an event in the transaction tx and returns its id. The event is delivered once you
// commit tx, and never if you roll it back.
//
// The events of one aggregate are delivered in the order of the Publish calls. If two transactions
// can write one aggregate at the same time, set [Message.LockAggregate], or lock its row
// (SELECT … FOR UPDATE) before you publish.
//
// An invalid message returns an [InvalidMessageError] before anything is sent. Any other error may
// have aborted the transaction: roll it back.
//
// If OpenTelemetry has a tracer provider, Publish records a span, and the event's deliveries link
// to it. See package tracing.
//
// The role needs USAGE on schema events and on sequence events.outbox_id_seq. On events.outbox it
// needs INSERT (aggregate_type, aggregate_id, event_type, payload, occurred_at) and SELECT (id,
// occurred_at).
func Publish(ctx context.Context, tx Tx, m Message) (int64, error) {
	return publishOne(ctx, publish.OnPGX(tx), publisherOn(tx), m)
}

// PublishSQL is [Publish] for database/sql.
func PublishSQL(ctx context.Context, tx SQLTx, m Message) (int64, error) {
	return publishOne(ctx, publish.OnSQL(tx), defaultPublisher, m)
}

// PublishBatch writes events in one round trip and returns their ids in the order of the messages.
// If any message is invalid, nothing is sent. The locks of [Message.LockAggregate] are taken first,
// in an order that does not depend on the order of the messages.
//
// The batch is one SQL statement. A few thousand messages are fine, but PostgreSQL rejects a
// statement of a gigabyte or more.
func PublishBatch(ctx context.Context, tx Tx, messages []Message) ([]int64, error) {
	return publishBatch(ctx, publish.OnPGX(tx), publisherOn(tx), messages)
}

// PublishBatchSQL is [PublishBatch] for database/sql.
func PublishBatchSQL(ctx context.Context, tx SQLTx, messages []Message) ([]int64, error) {
	return publishBatch(ctx, publish.OnSQL(tx), defaultPublisher, messages)
}

// PublishWithoutTransaction writes an event through a pool or a connection, and so commits it
// immediately. Use it only for an event that accompanies no database change, such as an external
// signal.
//
// It gives up the outbox's atomicity: a crash between this call and another write loses one of the
// two. After a network error, or if ctx is cancelled, the event may or may not have been stored.
func PublishWithoutTransaction(ctx context.Context, db Querier, m Message) (int64, error) {
	return publishOne(ctx, publish.OnPGX(db), publisherOn(db), m)
}

// PublishSQLWithoutTransaction is [PublishWithoutTransaction] for database/sql.
func PublishSQLWithoutTransaction(ctx context.Context, db SQLQuerier, m Message) (int64, error) {
	return publishOne(ctx, publish.OnSQL(db), defaultPublisher, m)
}

// LookupPublicID returns the public id of an event: the id that its receivers see. It also works in
// the transaction that published the event. For an unknown id, errors.Is(err, pgx.ErrNoRows) is
// true.
//
// The role also needs SELECT on events.outbox_meta.
func LookupPublicID(ctx context.Context, db Querier, id int64) (uuid.UUID, error) {
	return lookupPublicID(ctx, publish.OnPGX(db), id)
}

// LookupPublicIDSQL is [LookupPublicID] for database/sql. An unknown id returns an error that wraps
// sql.ErrNoRows.
func LookupPublicIDSQL(ctx context.Context, db SQLQuerier, id int64) (uuid.UUID, error) {
	return lookupPublicID(ctx, publish.OnSQL(db), id)
}

func publishOne(ctx context.Context, query publish.Query, source publisher, m Message) (int64, error) {
	r, problems := m.toRow(ctx, -1)
	if problems != nil {
		return 0, &InvalidMessageError{Fields: problems}
	}
	source.applyTo(&r, m)

	rows := [1]row{r}
	ctx, span := startPublishSpan(ctx, rows[:], false)
	defer span.End()
	r = rows[0] // The row now carries the span's trace context.

	var id int64
	payload := r.payload()
	statement := r.insertStatement(payload)
	err := query(ctx, statement, r.aggregateType, r.aggregateID, r.eventType, payload, r.occurredAt).Scan(&id)
	if err != nil {
		return 0, failPublishSpan(span, publish.Explain("publish", publishPrivileges, err))
	}
	if span.IsRecording() {
		span.SetAttributes(spans.EventID.Int64(id))
	}
	return id, nil
}

func publishBatch(ctx context.Context, query publish.Query, source publisher, messages []Message) ([]int64, error) {
	if len(messages) == 0 {
		return nil, nil
	}
	rows := make([]row, len(messages))
	var problems []FieldError
	for i, m := range messages {
		r, fieldErrs := m.toRow(ctx, i)
		problems = append(problems, fieldErrs...)
		source.applyTo(&r, m)
		rows[i] = r
	}
	if problems != nil {
		return nil, &InvalidMessageError{Fields: problems}
	}

	ctx, span := startPublishSpan(ctx, rows, true)
	defer span.End()
	ids, err := insertBatch(ctx, query, rows)
	if err != nil {
		return nil, failPublishSpan(span, err)
	}
	return ids, nil
}

func insertBatch(ctx context.Context, query publish.Query, rows []row) ([]int64, error) {
	var aggregateTypes, aggregateIDs, eventTypes, payloads, occurredAts publish.Array
	for i := range rows {
		r := &rows[i]
		payload := r.payload()
		aggregateTypes.Add(&r.aggregateType)
		aggregateIDs.Add(&r.aggregateID)
		eventTypes.Add(&r.eventType)
		payloads.Add(&payload)
		occurredAts.Add(r.occurredAt)
	}

	aggregateTypesText := aggregateTypes.String()
	eventTypesText := eventTypes.String()
	payloadsText := payloads.String()
	statement := insertBatchSQL
	args := []any{aggregateTypesText, aggregateIDs.String(), eventTypesText, payloadsText, occurredAts.String()}
	if slices.ContainsFunc(rows, func(r row) bool { return r.lockAggregate }) {
		var locks publish.Array
		for i := range rows {
			locks.Add(new(strconv.FormatBool(rows[i].lockAggregate)))
		}
		statement = lockingInsertBatchSQL
		args = append(args, locks.String())
	}
	statement = withUTF8Params(statement, aggregateTypesText, eventTypesText, payloadsText)
	var idsJSON string
	err := query(ctx, statement, args...).Scan(&idsJSON)
	if err != nil {
		return nil, publish.Explain("publish batch", publishPrivileges, err)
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

func lookupPublicID(ctx context.Context, query publish.Query, id int64) (uuid.UUID, error) {
	var namespace uuid.UUID
	var occurredAt time.Time
	if err := query(ctx, publicIDSQL, id).Scan(&namespace, &occurredAt); err != nil {
		return uuid.Nil, publish.Explain(fmt.Sprintf("look up the public id of event %d", id), lookupPrivileges, err)
	}
	return event.PublicID(namespace, id, occurredAt), nil
}

// These are the privileges that the message of a permission error asks the user to grant.
const (
	publishPrivileges = "USAGE ON SCHEMA events, USAGE ON SEQUENCE events.outbox_id_seq, and ON events.outbox " +
		"INSERT (aggregate_type, aggregate_id, event_type, payload, occurred_at) and SELECT (id, occurred_at)"
	lookupPrivileges = "USAGE ON SCHEMA events, SELECT (id, occurred_at) ON events.outbox and SELECT ON events.outbox_meta"
)
