package publish

import (
	"context"
	"errors"
	"slices"
	"strings"

	"github.com/jackc/pgx/v5"
	"github.com/jackc/pgx/v5/pgconn"
)

// Queue adds the insert of r to batch.
func Queue(ctx context.Context, batch *pgx.Batch, r Row) {
	r.envelope.Metadata.Publisher = defaultPublisher
	r = traceCreation(ctx, r)

	payload := r.Payload()
	// Leaving out RETURNING saves work for both client and server.
	statement := strings.TrimSuffix(r.insertStatement(payload, false), "\nRETURNING id")
	queued := batch.Queue(statement, r.aggregateType, r.aggregateID, r.eventType, payload, r.occurredAt)
	queued.Fn = readQueued // QueuedQuery.Exec would not pass errors to its callback
}

// readQueued reads the result of a queued event. pgx calls it when the results are closed.
func readQueued(results pgx.BatchResults) error {
	tag, err := results.Exec()
	if mentionsOutbox(err) {
		return Explain("publish queued event", publishPrivileges, err)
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
