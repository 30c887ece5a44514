package migrations

import (
	"errors"
	"fmt"
	"strings"

	"github.com/jackc/pgx/v5/pgconn"

	"github.com/outbox/outbox/internal/lib/manual"
	"github.com/outbox/outbox/internal/pg/errtext"
	"github.com/outbox/outbox/internal/pg/schema"
)

// ErrForeignTool is returned for a schema that another migration tool created from the output of
// [Script] or [WriteFiles]. Only that tool may change the version, but [Up] still repairs such a
// schema if it is at [Latest].
var ErrForeignTool = errors.New("the outbox schema was applied by another migration tool; change it with that tool (`outbox migrate sql` prints the SQL)")

// foreignToolError wraps [ErrForeignTool], and says how to upgrade the schema if it is outdated.
func foreignToolError(version int) error {
	if version >= Latest {
		return fmt.Errorf("schema version %d: %w", version, ErrForeignTool)
	}
	return fmt.Errorf("schema version %d, this build needs %d: `outbox migrate sql --from %[1]d` prints the step (for goose, add --format goose): %[3]w",
		version, Latest, ErrForeignTool)
}

var errUnusableConfig = errors.New("the configuration must come from pgx.ParseConfig or pgxpool.ParseConfig: " +
	"with pgx.Connect2 or pgxpool.New2, parse the URL with one of those, or pass it to migrations.Apply")

// ErrNewer is returned by [Down], [DownAll] and [Status] for a schema with migrations that this
// build does not know. [Apply] and [Up] accept such a schema, with a warning.
var ErrNewer = schema.ErrNewer

// ErrNotMigrated is returned by [Down] and [DownAll] if there is nothing to roll back.
var ErrNotMigrated = errors.New("there is no outbox schema: nothing to roll back")

// ErrDifferentTable means that an existing events.outbox table cannot be adopted, because its
// definition differs from the expected one. The error that wraps it names the differences.
// To forward the events of such a table, see
// https://github.com/outbox/outbox/blob/main/docs/adopting.md#forward-the-events
var ErrDifferentTable = errors.New("events.outbox differs from the table that Outbox needs")

const (
	// releasedHint is the hint of 00001_outbox.sql, which cannot change. Users must not see it: a
	// team that adds published_at to its table would get all handled events again.
	releasedHint = "Change it so that it matches, then migrate again. Nothing was changed."
	// refusalAdvice takes its place.
	refusalAdvice = "Nothing was changed. Before you alter the table, read " + manual.MainDocs + "adopting.md " +
		"to find a route that suits it. " + schema.AdoptionWarning + "."
)

// withRefusalAdvice corrects the text of 00001_outbox.sql for another tool. The advice goes into
// the message, because goose and pgx do not print a hint.
func withRefusalAdvice(text string) string {
	return strings.NewReplacer(
		"%', differences", "% ("+refusalAdvice+")', differences",
		releasedHint, "See "+manual.MainDocs+"adopting.md").Replace(rewordRefusal.Replace(text))
}

// differentTableError shows the message that 00001_outbox.sql raises, without the text that goose
// and the driver add.
type differentTableError struct{ pg *pgconn.PgError }

// rewordRefusal replaces the migration's references to "the specification", which users do not
// know.
var rewordRefusal = strings.NewReplacer(
	"events.outbox exists and differs from the specification", ErrDifferentTable.Error(),
	"is not in the specification", "is unknown to Outbox")

func (e *differentTableError) Error() string {
	return rewordRefusal.Replace(e.pg.Message) + " (" + e.pg.Hint + ")"
}

func (e *differentTableError) Unwrap() []error { return []error{ErrDifferentTable, e.pg} }

// The SQLSTATEs that the migrations raise themselves.
const (
	// refusedByDown means that rolling back a migration would lose data.
	refusedByDown = errtext.ObjectInUse
	// refusedByAdoption means that the existing events.outbox table cannot be adopted.
	refusedByAdoption = errtext.ObjectNotInPrerequisiteState
)

// isLocked reports whether err is a lock timeout or a deadlock.
func isLocked(err error) bool {
	var pg *pgconn.PgError
	return errors.As(err, &pg) && (pg.Code == errtext.LockNotAvailable || pg.Code == errtext.DeadlockDetected)
}

// withAdvice adds advice to the database errors that an operator is likely to meet.
func withAdvice(err error) error {
	var pg *pgconn.PgError
	if !errors.As(err, &pg) {
		return err
	}
	switch {
	case isLocked(err):
		return fmt.Errorf("events.outbox stayed locked by other sessions; migrate again when long transactions have ended (what was applied stays): %w", err)
	case pg.Code == errtext.QueryCanceled:
		return fmt.Errorf("a statement was cancelled; behind a transaction pooler, the role's statement_timeout limits an index build, so raise it or use the direct address (what was applied stays): %w", err)
	case pg.Code == errtext.InsufficientPrivilege && pg.Hint != "": // A migration raised it.
		return fmt.Errorf("%s (%s): %w", pg.Message, pg.Hint, err)
	case pg.Code == errtext.InsufficientPrivilege:
		return fmt.Errorf("the role lacks a privilege: migrate as the owner of schema events, or as a role that may create the schema: %w", err)
	case pg.Code == errtext.UndefinedTable, pg.Code == errtext.UndefinedFunction, pg.Code == errtext.UndefinedObject:
		return fmt.Errorf("part of the outbox schema is missing: run `outbox migrate up` of the version that made it, which repairs it or says how: %w", err)
	case pg.Code == errtext.DuplicateTable, pg.Code == errtext.DuplicateFunction:
		return fmt.Errorf("schema events has an object of a later version; if you restored an older backup over it, restore into an empty database instead: %w", err)
	case pg.Code == refusedByDown && pg.Hint != "":
		return fmt.Errorf("%s; %s", pg.Message, pg.Hint)
	case pg.Code == refusedByAdoption && pg.Hint != "":
		pg.Hint = strings.Replace(pg.Hint, releasedHint, refusalAdvice, 1)
		return &differentTableError{pg}
	}
	return err
}
