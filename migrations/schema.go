package migrations

import (
	"context"
	"database/sql"
	"fmt"
)

// inspect returns the version of the schema (0: none), and whether another tool made it. The
// version is the higher one of the schema's own and of goose's record, because goose cannot take
// back a migration that it has no file for. If the record cannot be read, the schema's own version
// comes with the error.
func inspect(ctx context.Context, db *sql.DB) (version int, foreign bool, err error) {
	var function, meta, record bool
	err = db.QueryRowContext(ctx, `SELECT to_regprocedure('events.outbox_schema_version()') IS NOT NULL, to_regclass('events.outbox_meta') IS NOT NULL,
		to_regclass($1) IS NOT NULL`, Table).Scan(&function, &meta, &record)
	switch {
	case err != nil:
		return 0, false, describe(fmt.Errorf("inspect the schema: %w", err))
	case !function && !meta:
		return 0, false, nil
	case !function && !record:
		return 0, true, fmt.Errorf("function events.outbox_schema_version() is missing; run its last CREATE in your migration files again: %w", ErrForeignTool)
	}
	if function {
		if err := db.QueryRowContext(ctx, "SELECT events.outbox_schema_version()").Scan(&version); err != nil {
			return 0, false, describe(fmt.Errorf("read the schema version: %w", err))
		}
	}
	if !record {
		return version, true, nil
	}
	var recorded int
	if err := db.QueryRowContext(ctx, "SELECT COALESCE(max(version_id), 0) FROM "+Table+" WHERE is_applied").Scan(&recorded); err != nil {
		return version, false, describe(fmt.Errorf("read %s: %w", Table, err))
	}
	return max(version, recorded), false, nil
}

// schemaMark is the comment on a schema that was made here.
const schemaMark = "made by outbox migrate"

func createSchema(ctx context.Context, db *sql.DB) error {
	var there bool
	if err := db.QueryRowContext(ctx, "SELECT to_regnamespace('events') IS NOT NULL").Scan(&there); err != nil {
		return fmt.Errorf("look for schema events: %w", err)
	}
	if there { // CREATE SCHEMA would need a privilege
		return nil
	}
	if _, err := db.ExecContext(ctx, "CREATE SCHEMA events; COMMENT ON SCHEMA events IS '"+schemaMark+"'"); err != nil {
		return describe(fmt.Errorf("create schema events: %w", err))
	}
	return nil
}

// forget removes what remains after the last migration was taken back: goose's record, and the
// schema if it was made here and is empty.
func forget(ctx context.Context, db *sql.DB) error {
	version, _, err := inspect(ctx, db)
	if err != nil || version > 0 {
		return err
	}
	if _, err := db.ExecContext(ctx, "DROP TABLE IF EXISTS "+Table); err != nil {
		return describe(fmt.Errorf("drop %s: %w", Table, err))
	}
	var ours bool
	err = db.QueryRowContext(ctx, `SELECT EXISTS (
		SELECT FROM pg_catalog.pg_namespace n
		WHERE n.nspname = 'events' AND obj_description(n.oid, 'pg_namespace') = $1
		  AND NOT EXISTS (SELECT FROM pg_catalog.pg_depend d WHERE d.refclassid = 'pg_namespace'::regclass AND d.refobjid = n.oid))`,
		schemaMark).Scan(&ours)
	if err != nil {
		return fmt.Errorf("look at schema events: %w", err)
	}
	if !ours {
		return nil
	}
	if _, err := db.ExecContext(ctx, "DROP SCHEMA events"); err != nil {
		return describe(fmt.Errorf("drop schema events: %w", err))
	}
	return nil
}
