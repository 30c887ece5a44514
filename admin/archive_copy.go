package admin

import (
	"context"
	"errors"
	"fmt"
	"io"
	"slices"

	"github.com/jackc/pgx/v5"
	"github.com/jackc/pgx/v5/pgconn"

	"github.com/outbox/outbox/internal/operate/archivefile"
	"github.com/outbox/outbox/internal/operate/transaction"
	"github.com/outbox/outbox/internal/pg/errtext"
	"github.com/outbox/outbox/internal/pg/eventsdb"
	"github.com/outbox/outbox/internal/pg/pgsession"
)

// linesPerQuery limits how many events, with their payloads, are held in memory at a time.
const linesPerQuery = 20

// CopyLines returns a [CopyFunc] that writes each event to w as one line of JSON. A line contains
// every column of the event's row, and its rows in events.outbox_owed. Times are in UTC. To write
// to a file, use [OpenFile], which is crash-safe.
func CopyLines(w io.Writer) CopyFunc {
	return func(ctx context.Context, tx pgx.Tx, ids []int64) error { return writeLines(ctx, w, tx, ids) }
}

// writeLines implements [CopyLines]. It fails if any event cannot be read, so that no event is
// deleted without a copy.
func writeLines(ctx context.Context, w io.Writer, tx pgx.Tx, ids []int64) error {
	q := transaction.Queries(tx)
	for batch := range slices.Chunk(ids, linesPerQuery) {
		lines, err := q.EventLines(ctx, batch)
		if pgsession.Unsendable(err) {
			return fmt.Errorf("the server cannot send one of the events %d to %d as text, so copy to a table: %w",
				batch[0], batch[len(batch)-1], err)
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

// Discarded names the table that the schema provides for discarded events. Pass it to [CopyTable].
var Discarded = pgx.Identifier{"events", "outbox_discarded"}

// CopyTable returns a [CopyFunc] that copies events to a table in the same database, atomically
// with their deletion.
//
// If the table does not exist, it is created with the columns id, event (JSON, as in [CopyLines]),
// kept_at and kept_by. jsonb_populate_record(NULL::events.outbox, event) turns a copy back into a
// row.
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

// File appends copies of events to a file, in the format of [CopyLines]. The file is compressed
// with gzip if its name ends in .gz. Open it with [OpenFile], and pass [File.Copy] to [Archive] or
// [Discard].
//
// Each batch is synced to disk before its events are deleted. If a write fails, the incomplete
// batch is truncated. If the process is killed, the next run moves the incomplete batch to a second
// file, PATH.torn.
type File struct {
	file archivefile.File
}

// OpenFile opens or creates a file for copies of events. It returns an error if the file contains
// anything else, is damaged, or is in use by another process. Opening does not modify an existing
// file.
func OpenFile(path string) (*File, error) {
	file, err := archivefile.Open(path)
	if err != nil {
		return nil, err
	}
	return &File{file: *file}, nil
}

// CheckFile returns the error that [OpenFile] would return, but accepts a file that is in use. It
// neither creates nor modifies the file.
func CheckFile(path string) error { return archivefile.Check(path) }

// Torn returns the length in bytes of the incomplete batch that the file ended with when it was
// opened, or 0. The events of that batch were not deleted.
func (f *File) Torn() int64 { return f.file.Torn() }

// Copy is a [CopyFunc] that appends the events to the file, and syncs it to disk.
func (f *File) Copy(ctx context.Context, tx pgx.Tx, ids []int64) error {
	if len(ids) == 0 {
		return nil
	}
	return f.file.Append(func(w io.Writer) error { return writeLines(ctx, w, tx, ids) })
}

// Close closes the file. It removes the file if [OpenFile] created it and it is still empty.
func (f *File) Close() error { return f.file.Close() }
