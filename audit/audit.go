// Package audit keeps a permanent copy of every published event in the table audit.events, in the
// same database. The copy is written in the transaction that marks the event as published, so each
// event has exactly one.
//
// To turn it on:
//
//  1. Create the table with [Create] or `outbox audit create`, or add [SQL] to your migrations.
//  2. Run the worker with outbox.Config.Audit or `outbox run --audit`.
//  3. Copy the events that were published earlier with `outbox audit backfill`.
//
// While the table exists, [admin.Archive] deletes only events that have a copy. For a table with a
// different layout, write a function like [Record] and use it as outbox.Config.OnPublished.
package audit

import (
	"context"
	_ "embed"
	"errors"
	"fmt"

	"github.com/jackc/pgx/v5"

	"github.com/outbox/outbox/admin"
	"github.com/outbox/outbox/internal/lib/manual"
	"github.com/outbox/outbox/internal/pg/auditdb"
	"github.com/outbox/outbox/internal/pg/pgnames"
	"github.com/outbox/outbox/internal/pg/pgsession"
)

// DB is a *pgxpool.Pool, a *pgx.Conn or a pgx.Tx.
type DB = admin.DB

// queries wraps q so that each statement is planned for its actual parameters. See
// [pgsession.Statements].
func queries(q auditdb.DBTX) *auditdb.Queries { return auditdb.New(pgsession.Statements(q)) }

// Record copies the events with the given ids to audit.events. It skips events that are unpublished
// or already have a copy. A worker with outbox.Config.Audit calls it.
func Record(ctx context.Context, tx pgx.Tx, ids []int64) error {
	if _, err := queries(tx).Record(ctx, ids); err != nil {
		return fmt.Errorf("copy %d events to audit.events: %w", len(ids), err)
	}
	return nil
}

// Recorded returns the subset of ids that have a copy.
func Recorded(ctx context.Context, tx pgx.Tx, ids []int64) ([]int64, error) {
	recorded, err := queries(tx).Recorded(ctx, ids)
	if err != nil {
		return nil, fmt.Errorf("look up %d events in audit.events: %w", len(ids), err)
	}
	return recorded, nil
}

//go:embed schema.sql
var createTableSQL string

const createSchemaSQL = "CREATE SCHEMA IF NOT EXISTS audit;\n"

// SQL returns the script that creates audit.events, for use with other migration tools.
func SQL() string { return createSchemaSQL + "\n" + createTableSQL }

// These errors describe a database that is not set up for auditing. They are wrapped in a message
// that explains the fix, so test for them with errors.Is.
var (
	// ErrNoTable means that the table audit.events does not exist.
	ErrNoTable = errors.New("there is no table audit.events")
	// ErrForeignTable means that audit.events was created by another application: it has neither
	// the comment that [SQL] sets, nor its columns and primary key.
	ErrForeignTable = errors.New("audit.events was not made by outbox")
	// ErrPrivileges means that the database role is missing required privileges.
	ErrPrivileges = errors.New("the role lacks privileges")
)

// Create creates the table audit.events and, if necessary, the audit schema. It reports whether it
// created the table. If another application created the table, Create changes nothing and returns
// [ErrForeignTable].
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
		// CREATE SCHEMA IF NOT EXISTS requires the CREATE privilege even if the schema exists.
		if !facts.SchemaThere {
			if _, err := tx.Exec(ctx, createSchemaSQL); err != nil {
				return err
			}
		}
		_, err = tx.Exec(ctx, createTableSQL)
		return err
	})
	if err != nil {
		return false, fmt.Errorf("create audit.events: %w", err)
	}
	return made, nil
}

var errForeign = fmt.Errorf("%w: its columns or primary key differ from those of `outbox audit sql`; "+
	"for an audit table of your own, give outbox.Config.OnPublished a function that writes to it", ErrForeignTable)

// Check verifies that audit.events exists and that the current role can use it. write requires the
// INSERT privilege, and read requires SELECT. The error explains the fix.
func Check(ctx context.Context, db DB, write, read bool) error {
	facts, err := queries(db).Facts(ctx)
	grant := func(what string) error {
		return fmt.Errorf("%w: as the owner of schema audit, run GRANT %s (%s lists the grants)",
			ErrPrivileges, what, manual.URL+"roles.md#audit")
	}
	switch {
	case err != nil:
		return fmt.Errorf("inspect audit.events: %w", err)
	case !facts.There:
		return fmt.Errorf("%w: run `outbox audit create`, or add the output of `outbox audit sql` to your migrations", ErrNoTable)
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
