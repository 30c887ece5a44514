package admin

import (
	"context"
	"errors"
	"fmt"
	"io"

	"github.com/jackc/pgx/v5"
	"github.com/jackc/pgx/v5/pgconn"

	"github.com/outbox/outbox/db/eventsdb"
	"github.com/outbox/outbox/internal/pg/pgsession"
)

// linesPerQuery is how many events are in memory at a time.
const linesPerQuery = 20

// CopyLines writes each event to w as a line of JSON, with every column of its row and its
// deliveries. Times are in UTC. To write a file use [OpenFile], which survives a crash.
func CopyLines(w io.Writer) CopyFunc {
	return func(ctx context.Context, tx pgx.Tx, ids []int64) error { return writeLines(ctx, w, tx, ids) }
}

func writeLines(ctx context.Context, w io.Writer, tx pgx.Tx, ids []int64) error {
	q := queries(tx)
	for len(ids) > 0 {
		batch := ids[:min(linesPerQuery, len(ids))]
		ids = ids[len(batch):]
		lines, err := q.EventLines(ctx, batch)
		if pgsession.Unsendable(err) {
			return fmt.Errorf("the server cannot send one of the events %d to %d as text, so copy to a table: %w", batch[0], batch[len(batch)-1], err)
		}
		if err != nil {
			return err
		}
		if len(lines) != len(batch) {
			return fmt.Errorf("%d of %d events can be read", len(lines), len(batch))
		}
		for _, line := range lines {
			if _, err := w.Write(append(line, '\n')); err != nil {
				return err
			}
		}
	}
	return nil
}

// Discarded is the table for copies that is a part of the schema.
var Discarded = pgx.Identifier{"events", "outbox_discarded"}

// CopyTable copies events to a table of the same database, in the transaction that deletes them. If
// the table does not exist, it is made with the columns id, event (JSON, as in [CopyLines]),
// kept_at and kept_by. jsonb_populate_record(NULL::events.outbox, event) turns an event back into
// its row.
func CopyTable(table pgx.Identifier) CopyFunc {
	name := table.Sanitize()
	return func(ctx context.Context, tx pgx.Tx, ids []int64) error {
		var exists bool
		if err := tx.QueryRow(ctx, "SELECT to_regclass($1) IS NOT NULL", name).Scan(&exists); err != nil {
			return tableError(name, err)
		}
		if !exists { // IF NOT EXISTS needs the right to create even if the table exists
			_, err := tx.Exec(ctx, "CREATE TABLE "+name+" (id BIGINT NOT NULL, event JSONB NOT NULL, "+
				"kept_at TIMESTAMPTZ NOT NULL DEFAULT now(), kept_by TEXT NOT NULL DEFAULT session_user)")
			if err == nil { // statistics would keep whole events after an erasure
				_, err = tx.Exec(ctx, "ALTER TABLE "+name+" ALTER event SET STATISTICS 0")
			}
			if err != nil {
				return tableError(name, err)
			}
		}
		inserted, err := tx.Exec(ctx, "INSERT INTO "+name+" (id, event) SELECT (l.line ->> 'id')::bigint, l.line FROM ("+eventsdb.EventLines+") l", ids)
		if err != nil {
			return tableError(name, err)
		}
		if n := inserted.RowsAffected(); n != int64(len(ids)) {
			return fmt.Errorf("table %s took %d of %d events: look at its triggers and rules", name, n, len(ids))
		}
		return nil
	}
}

// tableError says what is wrong with a table for copies, if the database does not say so itself.
func tableError(name string, err error) error {
	pg, ok := errors.AsType[*pgconn.PgError](err)
	if !ok {
		return err
	}
	switch pg.Code {
	case "3F000": // invalid_schema_name
		return fmt.Errorf("table %s cannot be made: %w", name, err)
	case "23505", "42P07": // unique_violation in the catalog, duplicate_table
		return fmt.Errorf("table %s is being made by somebody else, try again (%w)", name, err)
	case "42703", "42804", "23502", "42809": // the columns differ, or it is no table
		return fmt.Errorf("%s is not a table of kept events, which has the columns id BIGINT and event JSONB, and defaults for all others (%w)", name, err)
	}
	return fmt.Errorf("table %s: %w", name, err)
}
