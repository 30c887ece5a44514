package outbox

import (
	"context"
	"database/sql"
	"errors"

	"github.com/google/uuid"
	"github.com/jackc/pgx/v5"

	"github.com/outbox/outbox/internal/pg/pgsession"
	"github.com/outbox/outbox/internal/pg/pgusable"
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
// The events of one aggregate are delivered in the order in which their transactions committed, and
// within a transaction in the order of the calls.
//
// For that, an event takes a new id at the commit if another transaction has meanwhile committed a
// later event of its aggregate. The returned id then belongs to no event, but the public id that
// [LookupPublicID] returns in tx stays. If a foreign key refers to the id and does not cascade, the
// commit fails instead, with SQLSTATE 40001, and you can retry the transaction. The id never
// changes if all publishers of the aggregate lock its row before they publish, or set
// [Message.LockAggregate]. Do one of these if you keep the id.
//
// An invalid message returns an [InvalidMessageError] before anything is sent. Any other error may
// have aborted the transaction: roll it back.
//
// If OpenTelemetry has a tracer provider, Publish records a span, and the event's deliveries link
// to it. See package tracing.
//
// The database role needs USAGE on schema events and on the id's sequence, normally
// events.outbox_id_seq. On events.outbox it needs INSERT (aggregate_type, aggregate_id, event_type,
// payload, occurred_at) and SELECT (id, occurred_at).
func Publish(ctx context.Context, tx Tx, m Message) (int64, error) {
	return publishOne(ctx, publish.PGXWriter(tx), m)
}

// PublishSQL is [Publish] for database/sql.
func PublishSQL(ctx context.Context, tx SQLTx, m Message) (int64, error) {
	return publishOne(ctx, publish.SQLWriter(tx), m)
}

// PublishBatch writes events in one round trip and returns their ids in the order of the messages.
// If any message is invalid, nothing is sent. The locks of [Message.LockAggregate] are taken first,
// in an order that does not depend on the order of the messages.
//
// The batch is one SQL statement. A few thousand messages are fine, but PostgreSQL rejects a
// statement of a gigabyte or more.
func PublishBatch(ctx context.Context, tx Tx, messages []Message) ([]int64, error) {
	return publishBatch(ctx, publish.PGXWriter(tx), messages)
}

// PublishBatchSQL is [PublishBatch] for database/sql.
func PublishBatchSQL(ctx context.Context, tx SQLTx, messages []Message) ([]int64, error) {
	return publishBatch(ctx, publish.SQLWriter(tx), messages)
}

// PublishWithoutTransaction writes an event through a pool or a connection, and so commits it
// immediately. Use it only for an event that accompanies no database change, such as an external
// signal. The event keeps the returned id. The role also needs EXECUTE on
// events.outbox_take_turns, which all roles have unless you revoke it.
//
// It gives up the outbox's atomicity: a crash between this call and another write loses one of the
// two. After a network error, or if ctx is cancelled, the event may or may not have been stored.
func PublishWithoutTransaction(ctx context.Context, db Querier, m Message) (int64, error) {
	if pgusable.IsNil(db) {
		db = pgsession.NilPool
	}
	return publishOne(ctx, publish.PGXWriter(db), m)
}

// PublishSQLWithoutTransaction is [PublishWithoutTransaction] for database/sql.
func PublishSQLWithoutTransaction(ctx context.Context, db SQLQuerier, m Message) (int64, error) {
	if pgusable.IsNil(db) {
		return PublishWithoutTransaction(ctx, nil, m)
	}
	return publishOne(ctx, publish.SQLWriter(db), m)
}

// Queue adds an event to a batch of statements, so that it needs no round trip of its own. Nothing
// is written until you send the batch. If you need the event's id, use [Publish].
//
// A batch sent with tx.SendBatch joins that transaction. A batch sent on a pool or an idle
// connection runs as one implicit transaction: either all its statements commit, or none. If the
// batch contains a COMMIT, queue the event before it, and send ROLLBACK after an error. Always
// check the error from closing the batch results.
//
// The event is inserted even if your UPDATE finds no row. An error from a callback or from Scan,
// such as pgx.ErrNoRows, does not roll back an implicit transaction either. If the event depends on
// a statement's result, send the batch in a transaction, and check the result before you commit.
//
// A transaction's events of one aggregate are delivered in the order of the Queue calls. The locks
// of [Message.LockAggregate] are taken in that order too.
//
// An invalid message returns an [InvalidMessageError] and leaves the batch unchanged.
//
// The event occupies one position in the batch results, and returns no rows. If you read the
// results one by one, call Exec for it.
//
// If the schema or a privilege is missing, the error from closing the results explains that, as the
// error of Publish does. You get pgx's error without the explanation if you read the event's result
// yourself, or if the statement could not be prepared. In pgx's default mode, a missing schema is
// such a case.
//
// Queue cannot inspect the connection. As with [PublishSQL], the event's metadata therefore names
// the executable as the publisher.
//
// Correlation, causation and trace context come from ctx, as for Publish. If OpenTelemetry has a
// tracer provider, Queue records a span named "create <event type>", and the event's deliveries
// link to it. The span ends before you send the batch, so it has no event id, and shows no database
// error. A message that sets its own TraceParent gets no span.
//
// The database role needs the same privileges as for Publish.
func Queue(ctx context.Context, batch *pgx.Batch, m Message) error {
	if batch == nil {
		return errors.New("queue event: the batch is nil")
	}
	row, problems := publish.Check(ctx, m.inContext(ctx))
	if problems != nil {
		return invalid(problems)
	}
	publish.Queue(ctx, batch, row)
	return nil
}

// LookupPublicID returns the public id of an event: the id that its receivers see. It also works in
// the transaction that published the event. Call it there, because the event can take a new id at
// the commit, while its public id stays: see [Publish]. For an unknown id,
// errors.Is(err, pgx.ErrNoRows) is true. The call reads events.outbox, so in a SERIALIZABLE
// transaction it can conflict with other publishers.
//
// The database role needs SELECT on events.outbox_meta, which [Publish] does not require. For an id
// that no publish has returned, it also needs SELECT on the column payload, which notes the first
// id.
func LookupPublicID(ctx context.Context, db Querier, id int64) (uuid.UUID, error) {
	if pgusable.IsNil(db) {
		db = pgsession.NilPool
	}
	return publish.LookupPublicID(ctx, publish.OnPGX(db), id)
}

// LookupPublicIDSQL is [LookupPublicID] for database/sql. An unknown id returns an error that wraps
// sql.ErrNoRows.
func LookupPublicIDSQL(ctx context.Context, db SQLQuerier, id int64) (uuid.UUID, error) {
	if pgusable.IsNil(db) {
		return LookupPublicID(ctx, nil, id)
	}
	return publish.LookupPublicID(ctx, publish.OnSQL(db), id)
}

func publishOne(ctx context.Context, w publish.Writer, m Message) (int64, error) {
	row, problems := publish.Check(ctx, m.inContext(ctx))
	if problems != nil {
		return 0, invalid(problems)
	}
	return w.Insert(ctx, row)
}

func publishBatch(ctx context.Context, w publish.Writer, messages []Message) ([]int64, error) {
	if len(messages) == 0 {
		return nil, nil
	}
	rows := make([]publish.Row, len(messages))
	var fields []FieldError
	for i, m := range messages {
		row, problems := publish.Check(ctx, m.inContext(ctx))
		fields = append(fields, fieldErrors(i, problems)...)
		rows[i] = row
	}
	if fields != nil {
		return nil, &InvalidMessageError{Fields: fields}
	}
	return w.InsertBatch(ctx, rows)
}
