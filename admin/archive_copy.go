package admin

import (
	"context"
	"errors"
	"fmt"
	"io"

	"github.com/jackc/pgx/v5"
	"github.com/jackc/pgx/v5/pgconn"

	"github.com/outbox/outbox/internal/operate/archivefile"
	"github.com/outbox/outbox/internal/pg/errtext"
	"github.com/outbox/outbox/internal/pg/eventsdb"
	"github.com/outbox/outbox/internal/pg/pgsession"
)

// CopyFunc saves events before [Discard] or [Archive] deletes them. [CopyTable], a [File] and
// [CopyLines] are ready-made implementations.
//
// It runs inside the deleting transaction tx, while the events are locked. If it returns an error,
// the batch is not deleted. Writes through tx are committed together with the deletion. Copies
// written anywhere else must be durable before the function returns. Such copies remain if the
// deletion is rolled back, so an event can be copied twice.
//
// It may take as long as it needs, because the transaction's idle timeout is lifted meanwhile. But
// an open transaction delays VACUUM, pg_repack and the pausing of a connection pooler.
type CopyFunc func(ctx context.Context, tx pgx.Tx, ids []int64) error

// CopyLines returns a [CopyFunc] that writes each event to w as one line of JSON. A line
// contains every column of the event's row, and its rows in events.outbox_owed. Times are in UTC.
//
// If w has a method Sync, it must succeed before the events are deleted, so a pipe is refused. For
// any other writer, wrap the function in one that makes the batch durable. For a file, use
// [OpenFile].
func CopyLines(w io.Writer) CopyFunc {
	return func(ctx context.Context, tx pgx.Tx, ids []int64) error {
		err := archivefile.WriteLines(ctx, w, tx, ids)
		if file, ok := w.(interface{ Sync() error }); ok && err == nil {
			return file.Sync()
		}
		return err
	}
}

// File appends copies of events to a file, in the format of [CopyLines], and with gzip if its name
// ends in .gz. Pass its method Copy to [Archive] or [Discard], and call Close afterwards.
//
// Each batch is synced to disk before its events are deleted. If a write fails, the incomplete
// batch is truncated. If the process is killed, the next run moves the incomplete batch to a second
// file, PATH.torn.
type File = archivefile.File

// OpenFile opens or creates a file for copies of events. It returns an error if the file contains
// anything else, is damaged, or is in use by another process.
func OpenFile(path string) (*File, error) { return archivefile.Open(path) }

// Discarded names the table that the schema provides for discarded events. Pass it to [CopyTable].
var Discarded = pgx.Identifier{"events", "outbox_discarded"}

// CopyTable returns a [CopyFunc] that copies events to a table in the same database,
// atomically with their deletion.
//
// If the table does not exist, it is created with the columns id, event (JSON, as in [CopyLines]),
// kept_at and kept_by. jsonb_populate_record(NULL::events.outbox, event) turns a copy back into a
// row. An unlogged or temporary table is refused, because it can lose the copies.
func CopyTable(table pgx.Identifier) CopyFunc {
	name := table.Sanitize()
	return func(ctx context.Context, tx pgx.Tx, ids []int64) error {
		statements := pgsession.Statements(tx)

		// CREATE TABLE IF NOT EXISTS would need the CREATE privilege even if the table exists.
		var exists bool
		if err := statements.QueryRow(ctx, "SELECT to_regclass($1) IS NOT NULL", name).Scan(&exists); err != nil {
			return tableError(name, err)
		}
		if !exists {
			_, err := tx.Exec(ctx, "CREATE TABLE "+name+" (id BIGINT NOT NULL, event JSONB NOT NULL, "+
				"kept_at TIMESTAMPTZ NOT NULL DEFAULT now(), kept_by TEXT NOT NULL DEFAULT session_user)")
			if err == nil {
				// Planner statistics would retain whole events, even after an erasure. Under a
				// publication, the erasure needs a replica identity.
				_, err = tx.Exec(ctx, "ALTER TABLE "+name+" ALTER event SET STATISTICS 0, REPLICA IDENTITY FULL")
			}
			if err != nil {
				return tableError(name, err)
			}
		}

		var fleeting bool
		err := statements.QueryRow(ctx, "SELECT EXISTS (SELECT FROM pg_catalog.pg_class WHERE relpersistence <> 'p' "+
			"AND oid IN (SELECT $1::text::regclass UNION SELECT relid FROM pg_catalog.pg_partition_tree($1::text::regclass)))", name).Scan(&fleeting)
		if err != nil {
			return tableError(name, err)
		}
		if fleeting {
			return fmt.Errorf("table %s is unlogged or temporary, so it can lose the copies: choose an ordinary table", name)
		}

		insert := "INSERT INTO " + name + " (id, event) " +
			"SELECT (l.line ->> 'id')::bigint, l.line FROM (" + eventsdb.EventLines + ") l"
		inserted, err := statements.Exec(ctx, insert, ids)
		if err != nil {
			return tableError(name, err)
		}
		if n := inserted.RowsAffected(); n != int64(len(ids)) {
			return fmt.Errorf("table %s took %d of %d events: look at its triggers and rules", name, n, len(ids))
		}
		return nil
	}
}

// tableError adds an explanation to a PostgreSQL error about the table of [CopyTable].
func tableError(name string, err error) error {
	pg, ok := errors.AsType[*pgconn.PgError](err)
	if !ok {
		return err
	}
	switch pg.Code {
	case errtext.InvalidSchemaName:
		return fmt.Errorf("table %s cannot be created: %w", name, err)
	case errtext.UniqueViolation, errtext.DuplicateTable:
		// A concurrent CREATE TABLE can violate a unique index of the system catalog.
		return fmt.Errorf("table %s is being created by another session, try again (%w)", name, err)
	case errtext.UndefinedColumn, errtext.DatatypeMismatch, errtext.NotNullViolation, errtext.WrongObjectType:
		return fmt.Errorf("%s is not a table of kept events, "+
			"which has the columns id BIGINT and event JSONB, and defaults for all others (%w)", name, err)
	}
	return fmt.Errorf("table %s: %w", name, err)
}
