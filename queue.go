package outbox

import (
	"context"
	"errors"
	"slices"
	"strings"

	"github.com/jackc/pgx/v5"
	"github.com/jackc/pgx/v5/pgconn"

	"github.com/outbox/outbox/internal/publish"
)

// Queue adds an event to a batch of statements, so that it needs no round trip of its own. Nothing
// is written until you send the batch. If you need the event's id, use [Publish].
//
// A batch sent with tx.SendBatch joins that transaction. A batch sent on a pool or an idle
// connection runs as one implicit transaction: either all its statements commit, or none. If the
// batch contains a COMMIT, queue the event before it. Always check the error from closing the batch
// results. An error from a callback or from Scan, such as pgx.ErrNoRows, does not roll back an
// implicit transaction.
//
// The events of one aggregate are delivered in the order of the Queue calls. If two transactions
// can write one aggregate at the same time, queue the statement that locks its row first, or set
// [Message.LockAggregate]. Those locks are taken in the order of the Queue calls.
//
// An invalid message returns an [InvalidMessageError] and leaves the batch unchanged.
//
// The event occupies one position in the batch results, and returns no rows. If you read the
// results one by one, call Exec for it. The error from Close explains a missing schema or
// privilege, as Publish does. pgx returns the plain error instead if you read the result yourself,
// or if the statement could not be prepared. In pgx's default mode, a missing schema already fails
// while preparing.
//
// Queue cannot inspect the connection. As with [PublishSQL], the event's publisher is therefore the
// executable's name, and the key passed to [Definition.Message] is stored only if it is ASCII.
//
// Correlation, causation and trace context come from ctx, as for Publish. If OpenTelemetry has a
// tracer provider, Queue records a span named "create <event type>", and the event's deliveries
// link to it. A message that sets its own TraceParent gets no span.
//
// The database role needs the same privileges as for Publish.
func Queue(ctx context.Context, batch *pgx.Batch, m Message) error {
	if batch == nil {
		return errors.New("queue event: the batch is nil")
	}
	r, problems := m.toRow(ctx, -1)
	if problems != nil {
		return &InvalidMessageError{Fields: problems}
	}
	defaultPublisher.applyTo(&r, m)
	traceCreation(ctx, &r)

	payload := r.payload()
	// Leaving out RETURNING saves work for both client and server.
	statement := strings.TrimSuffix(r.insertStatement(payload), "\nRETURNING id")
	queued := batch.Queue(statement, r.aggregateType, r.aggregateID, r.eventType, payload, r.occurredAt)
	queued.Fn = readQueued // QueuedQuery.Exec would not pass errors to its callback
	return nil
}

// readQueued reads the result of a queued event. pgx calls it when the results are closed.
func readQueued(results pgx.BatchResults) error {
	tag, err := results.Exec()
	if mentionsOutbox(err) {
		return publish.Explain("publish queued event", publishPrivileges, err)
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

// mentionsOutbox reports whether err is a PostgreSQL error about one of outboxObjects.
//
// In the exec and simple protocol modes, pgx repeats the error of one statement for all later
// statements of the batch. Going by the SQLSTATE alone would then blame the outbox when one of the
// service's tables is missing. These errors name their object only in the message text, so a
// localised message may go unrecognised.
func mentionsOutbox(err error) bool {
	pgErr, ok := errors.AsType[*pgconn.PgError](err)
	if !ok {
		return false
	}
	message := pgErr.Message + " "
	return slices.ContainsFunc(outboxObjects, func(object string) bool { return strings.Contains(message, object+" ") })
}
