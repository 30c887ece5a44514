// Package audit keeps a copy of every published event for ever, in the table audit.events of the
// same database. The copy is made in the transaction that marks the event as published, so there is
// exactly one.
//
//	audit.Create(ctx, conn)                             // makes the table: or `outbox audit create`
//	outbox.Config{Audit: true}                          // copies events: or `outbox run --audit`
//	audit.Backfill(ctx, pool, audit.BackfillOptions{})  // copies what was published before
//
// To delete only events that have a copy, set admin.ArchiveOptions.Allow to [Recorded]. For a table
// of another form, write a function like [Record] and give it to outbox.Config.OnPublished.
package audit

import (
	"context"
	_ "embed"
	"errors"
	"fmt"

	"github.com/jackc/pgx/v5"

	"github.com/outbox/outbox/admin"
	"github.com/outbox/outbox/db/auditdb"
	"github.com/outbox/outbox/internal/pg/pgnames"
	"github.com/outbox/outbox/internal/pg/pgsession"
)

// DB is a *pgxpool.Pool, a *pgx.Conn or a pgx.Tx.
type DB = admin.DB

// queries plans each statement for its own parameters: see [pgsession.Statements].
func queries(q auditdb.DBTX) *auditdb.Queries { return auditdb.New(pgsession.Statements(q)) }

// Record copies those of the events that are published and have no copy yet. outbox.Config.Audit
// calls it.
func Record(ctx context.Context, tx pgx.Tx, ids []int64) error {
	if _, err := queries(tx).Record(ctx, ids); err != nil {
		return fmt.Errorf("copy %d events to audit.events: %w", len(ids), err)
	}
	return nil
}

// Recorded returns those of the events that have a copy, for admin.ArchiveOptions.Allow.
func Recorded(ctx context.Context, tx pgx.Tx, ids []int64) ([]int64, error) {
	recorded, err := queries(tx).Recorded(ctx, ids)
	if err != nil {
		return nil, fmt.Errorf("look for %d events in audit.events: %w", len(ids), err)
	}
	return recorded, nil
}

//go:embed schema.sql
var table string

const schema = "CREATE SCHEMA IF NOT EXISTS audit;\n"

// SQL returns the script that makes audit.events, for other migration tools.
func SQL() string { return schema + "\n" + table }

// Errors of a database that cannot be audited to. Each comes wrapped in a line that says what to
// do.
var (
	// ErrNoTable: the table audit.events does not exist.
	ErrNoTable = errors.New("there is no table audit.events")
	// ErrForeignTable: another program made audit.events.
	ErrForeignTable = errors.New("audit.events was not made by outbox")
	// ErrPrivileges: the role lacks privileges.
	ErrPrivileges = errors.New("the role lacks privileges")
)

// Create makes the table audit.events, and schema audit if that is missing. It reports whether it
// made the table, and leaves a table of another program alone: [ErrForeignTable].
func Create(ctx context.Context, db DB) (made bool, err error) {
	err = pgsession.Within(ctx, db, pgsession.Writing, func(tx pgx.Tx) error {
		q := queries(tx)
		if err := q.LockCreation(ctx, pgnames.AuditLock); err != nil {
			return err
		}
		facts, err := q.Facts(ctx)
		switch {
		case err != nil:
			return err
		case facts.There && !facts.Ours:
			return errForeign
		case facts.There:
			return nil
		}
		made = true
		if !facts.SchemaThere { // IF NOT EXISTS needs the right to create even if the schema exists
			if _, err := tx.Exec(ctx, schema); err != nil {
				return err
			}
		}
		_, err = tx.Exec(ctx, table)
		return err
	})
	if err != nil {
		return false, fmt.Errorf("create audit.events: %w", err)
	}
	return made, nil
}

var errForeign = fmt.Errorf("%w: for an audit table of your own, give outbox.Config.OnPublished a function that writes to it", ErrForeignTable)

// Check returns an error that says what to do if the current role cannot write copies to
// audit.events, or read them.
func Check(ctx context.Context, db DB, write, read bool) error {
	facts, err := queries(db).Facts(ctx)
	grant := func(what string) error {
		return fmt.Errorf("%w: as the owner of schema audit, run GRANT %s (docs/roles.md)", ErrPrivileges, what)
	}
	switch {
	case err != nil:
		return fmt.Errorf("look at audit.events: %w", err)
	case !facts.There:
		return fmt.Errorf("%w: run `outbox audit create`", ErrNoTable)
	case !facts.Ours:
		return errForeign
	case !facts.MayUse:
		return grant("USAGE ON SCHEMA audit TO " + facts.Role)
	case write && !facts.MayInsert:
		return grant("INSERT ON audit.events TO " + facts.Role)
	case read && !facts.MaySelect:
		return grant("SELECT ON audit.events TO " + facts.Role)
	}
	return nil
}
