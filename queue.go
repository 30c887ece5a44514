package outbox

import (
	"context"
	"errors"
	"slices"
	"strings"

	"github.com/jackc/pgx/v5"
	"github.com/jackc/pgx/v5/pgconn"

	"github.com/outbox/outbox/internal/pg/insert"
)

// queueSQL is the insert of Publish without a result, which saves both sides some work.
var queueSQL = strings.TrimSuffix(insertSQL, "\nRETURNING id")

// Queue adds an event to a batch of statements, so that it needs no round trip of its own. Nothing
// is written until you send the batch. If you need the event's id, use [Publish].
//
// A batch that is sent with tx.SendBatch joins the transaction. A batch that is sent on a pool or
// an idle connection is one implicit transaction: all its statements are committed, or none. If the
// batch has a COMMIT, queue the event before it. Always check the error of the results' Close. An
// error of a callback or a Scan, such as pgx.ErrNoRows, does not roll an implicit transaction back.
//
// The events of one aggregate are delivered in the order of the Queue calls. If two transactions
// can write one aggregate at the same time, queue the statement that locks its row first.
//
// An invalid message returns an [InvalidMessageError] and leaves the batch unchanged.
//
// The event takes one position among the batch's results, and has no rows. If you read the results
// one by one, call Exec for it. Close explains a missing schema or privilege as Publish does, with
// two exceptions that pgx gives no access to: a result that you have read yourself, and a statement
// that could not be prepared. In pgx's default mode, a missing schema is found while preparing.
//
// Queue does not know the connection. So, as with [PublishSQL], the event's publisher is the
// program's name, and the key of a [Definition.Message] is stored only if it is ASCII.
//
// Correlation, causation and trace context come from ctx, as for Publish. If OpenTelemetry has a
// tracer provider, the call is a span "create <event type>", and the event's deliveries link to it.
// A message with its own TraceParent gets no span.
//
// The role needs the privileges of Publish.
func Queue(ctx context.Context, batch *pgx.Batch, m Message) error {
	if batch == nil {
		return errors.New("queue event: the batch is nil")
	}
	r, problems := m.row(ctx, -1)
	if problems != nil {
		return &InvalidMessageError{Fields: problems}
	}
	program.complete(&r, m)
	traceCreation(ctx, &r)
	payload := r.payload()
	statement := inUTF8(queueSQL, r.aggregateType, r.eventType, payload)
	queued := batch.Queue(statement, r.aggregateType, r.aggregateID, r.eventType, payload, r.occurredAt)
	queued.Fn = readQueued // QueuedQuery.Exec would not pass errors to its callback
	return nil
}

// readQueued reads the result of a queued event. pgx calls it when the results are closed.
func readQueued(results pgx.BatchResults) error {
	tag, err := results.Exec()
	if namesOutbox(err) {
		return insert.Explain("publish queued event", publisherNeeds, err)
	}
	if err != nil {
		return err
	}
	if tag.Insert() && tag.RowsAffected() == 0 {
		return errors.New("publish queued event: it was not inserted: does a trigger on events.outbox skip rows?")
	}
	return nil
}

// outboxObjects are the objects that the insert needs, as PostgreSQL's messages name them.
var outboxObjects = []string{`"events.outbox"`, "schema events", "table outbox", "sequence outbox_id_seq"}

// namesOutbox reports whether err is an error of the database about one of the outboxObjects.
//
// In the modes exec and simple protocol, pgx repeats the error of an earlier statement for all
// later ones. The SQLSTATE alone would then blame the outbox for a missing table of the service.
// These errors name their object only in the message. A translated message may stay unexplained.
func namesOutbox(err error) bool {
	pgErr, ok := errors.AsType[*pgconn.PgError](err)
	if !ok {
		return false
	}
	words := pgErr.Message + " "
	return slices.ContainsFunc(outboxObjects, func(object string) bool { return strings.Contains(words, object+" ") })
}
