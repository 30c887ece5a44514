package migrations

import (
	"errors"
	"fmt"

	"github.com/jackc/pgx/v5/pgconn"

	"github.com/outbox/outbox/internal/schema"
)

// ErrForeignTool is returned for a schema that another migration tool made from [Script] or
// [WriteFiles]. Only that tool may change its version. [Up] repairs it if it is at [Latest].
var ErrForeignTool = errors.New("the outbox schema was applied by another migration tool; change it with that tool (`outbox migrate sql` prints the SQL)")

// ErrNewer is returned by [Down], [DownAll] and [Status] for a schema with migrations that this
// build does not know. [Apply] and [Up] accept such a schema, with a warning.
var ErrNewer = schema.ErrNewer

// ErrNotMigrated is returned by [Down] and [DownAll] if there is nothing to take back.
var ErrNotMigrated = errors.New("there is no outbox schema: nothing to take back")

// ErrDifferentTable is wrapped by the error for a table events.outbox that is not the
// specification's.
var ErrDifferentTable = errors.New("events.outbox differs from the specification")

// differentTableError has the text of migration 00001_outbox.sql, without the additions of goose
// and the driver.
type differentTableError struct{ pg *pgconn.PgError }

func (e *differentTableError) Error() string   { return e.pg.Message + " (" + e.pg.Hint + ")" }
func (e *differentTableError) Unwrap() []error { return []error{ErrDifferentTable, e.pg} }

const (
	lockNotAvailable  = "55P03"
	deadlockDetected  = "40P01"
	notPrivileged     = "42501"
	queryCanceled     = "57014"
	duplicateTable    = "42P07" // or index, or sequence
	undefinedTable    = "42P01"
	undefinedFunction = "42883"
	undefinedSchema   = "3F000"
	undefinedObject   = "42704" // a trigger, among others
	refusedByDown     = "55006" // object_in_use
	refusedByAdoption = "55000" // object_not_in_prerequisite_state
)

// isLocked reports whether a statement gave up because other sessions hold locks.
func isLocked(err error) bool {
	var pg *pgconn.PgError
	return errors.As(err, &pg) && (pg.Code == lockNotAvailable || pg.Code == deadlockDetected)
}

// describe adds what to do to the errors that an operator can meet.
func describe(err error) error {
	var pg *pgconn.PgError
	if !errors.As(err, &pg) {
		return err
	}
	switch {
	case isLocked(err):
		return fmt.Errorf("events.outbox stayed locked by other sessions; migrate again when long transactions have ended (what was applied stays): %w", err)
	case pg.Code == queryCanceled:
		return fmt.Errorf("a statement was cancelled; behind a transaction pooler, the role's statement_timeout limits an index build, so raise it or use the direct address (what was applied stays): %w", err)
	case pg.Code == notPrivileged && pg.Hint != "": // ours: it says what to do
		return fmt.Errorf("%s (%s): %w", pg.Message, pg.Hint, err)
	case pg.Code == notPrivileged:
		return fmt.Errorf("the role lacks a privilege: migrate as the owner of schema events, or as a role that may create the schema: %w", err)
	case pg.Code == undefinedTable, pg.Code == undefinedFunction, pg.Code == undefinedObject:
		return fmt.Errorf("part of the outbox schema is missing: run `outbox migrate up` of the version that made it, which repairs it or says how: %w", err)
	case pg.Code == refusedByDown && pg.Hint != "":
		return fmt.Errorf("%s; %s", pg.Message, pg.Hint)
	case pg.Code == refusedByAdoption && pg.Hint != "":
		return &differentTableError{pg}
	}
	return err
}
