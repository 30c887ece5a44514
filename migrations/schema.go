package migrations

import (
	"context"
	"database/sql"
	"fmt"

	"github.com/jackc/pgx/v5"

	"github.com/outbox/outbox/internal/pg/eventsdb"
	"github.com/outbox/outbox/internal/pg/schema"
)

// readVersion returns the schema version, or 0 if there is no schema. foreign is true if another
// migration tool manages the schema.
//
// The result is the higher of the schema's own version and the one in goose's table, because goose
// cannot roll back a recorded migration that it has no file for. If goose's table is unreadable,
// readVersion returns the schema's own version together with the error.
func readVersion(ctx context.Context, db *sql.DB) (version int, foreign bool, err error) {
	var hasFunction, hasMeta, hasRecord bool
	err = db.QueryRowContext(ctx, `SELECT to_regprocedure('events.outbox_schema_version()') IS NOT NULL, to_regclass('events.outbox_meta') IS NOT NULL,
		to_regclass($1) IS NOT NULL`, undescribed, versionTable).Scan(&hasFunction, &hasMeta, &hasRecord)
	switch {
	case err != nil:
		return 0, false, withAdvice(fmt.Errorf("inspect the schema: %w", err))
	case !hasFunction && !hasMeta:
		return 0, false, nil
	case !hasFunction && !hasRecord:
		return 0, true, explainMissingVersion(ctx, db)
	}

	if hasFunction {
		if err := db.QueryRowContext(ctx, "SELECT events.outbox_schema_version()", undescribed).Scan(&version); err != nil {
			return 0, false, withAdvice(fmt.Errorf("read the schema version: %w", err))
		}
	}
	if !hasRecord {
		return version, true, nil
	}
	var recorded int
	if err := db.QueryRowContext(ctx, "SELECT COALESCE(max(version_id), 0) FROM "+versionTable+" WHERE is_applied", undescribed).Scan(&recorded); err != nil {
		return version, false, withAdvice(fmt.Errorf("read %s: %w", versionTable, err))
	}
	return max(version, recorded), false, nil
}

// explainMissingVersion returns the error for another tool's schema that has no version function.
func explainMissingVersion(ctx context.Context, db *sql.DB) error {
	return withConn(ctx, db, func(conn *pgx.Conn) error {
		state, err := eventsdb.New(conn).SchemaThere(ctx)
		switch {
		case err != nil:
			return fmt.Errorf("inspect the schema: %w", err)
		case state.Unfinished:
			return fmt.Errorf("%w: %w", schema.ErrUnfinished, ErrForeignTool)
		}
		return fmt.Errorf("function events.outbox_schema_version() is missing; run its last CREATE in your migration files again: %w", ErrForeignTool)
	})
}

// schemaComment is the comment that identifies a schema that this package created.
const schemaComment = "made by outbox migrate"

func createSchema(ctx context.Context, db *sql.DB) error {
	var exists bool
	if err := db.QueryRowContext(ctx, "SELECT to_regnamespace('events') IS NOT NULL").Scan(&exists); err != nil {
		return fmt.Errorf("check for schema events: %w", err)
	}
	if exists { // Even CREATE SCHEMA IF NOT EXISTS would need the CREATE privilege.
		return nil
	}
	if _, err := db.ExecContext(ctx, "CREATE SCHEMA events; COMMENT ON SCHEMA events IS '"+schemaComment+"'"); err != nil {
		return withAdvice(fmt.Errorf("create schema events: %w", err))
	}
	return nil
}

// dropLeftovers cleans up if no migration is applied. It drops goose's table, and drops schema
// events if this package created it and it is empty.
func dropLeftovers(ctx context.Context, db *sql.DB) error {
	version, _, err := readVersion(ctx, db)
	if err != nil || version > 0 {
		return err
	}
	if _, err := db.ExecContext(ctx, "DROP TABLE IF EXISTS "+versionTable); err != nil {
		return withAdvice(fmt.Errorf("drop %s: %w", versionTable, err))
	}

	var droppable bool
	err = db.QueryRowContext(ctx, `SELECT EXISTS (
		SELECT FROM pg_catalog.pg_namespace n
		WHERE n.nspname = 'events' AND obj_description(n.oid, 'pg_namespace') = $1
		  AND NOT EXISTS (SELECT FROM pg_catalog.pg_depend d WHERE d.refclassid = 'pg_namespace'::regclass AND d.refobjid = n.oid))`,
		schemaComment).Scan(&droppable)
	if err != nil {
		return fmt.Errorf("inspect schema events: %w", err)
	}
	if !droppable {
		return nil
	}
	if _, err := db.ExecContext(ctx, "DROP SCHEMA events"); err != nil {
		return withAdvice(fmt.Errorf("drop schema events: %w", err))
	}
	return nil
}
