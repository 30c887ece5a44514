package migrations

import (
	"context"
	"database/sql"
	"fmt"

	"github.com/outbox/outbox/internal/schema"
)

// incompleteRecord says that goose's record lacks migrations that the schema has. A schema-only
// dump causes that, and so does a tool that empties all tables.
var incompleteRecord = schema.Difference{Want: schema.Object{Kind: schema.KindRecord, Relation: "outbox_migrations"}, State: "incomplete"}

// recordIsWhole reports whether goose's record has all migrations up to a version, and its own
// row 0.
func recordIsWhole(ctx context.Context, db *sql.DB, version int) (bool, error) {
	var recorded int
	if err := db.QueryRowContext(ctx, "SELECT count(DISTINCT version_id) FROM "+Table+" WHERE is_applied").Scan(&recorded); err != nil {
		return false, describe(fmt.Errorf("read %s: %w", Table, err))
	}
	return recorded > version, nil
}

const (
	// advanceRecord moves the record's sequence past its rows. Logical replication leaves it behind.
	advanceRecord = "SELECT setval(pg_get_serial_sequence('" + Table + "', 'id'), max(id)) FROM " + Table
	// rewriteRecord writes all rows anew, because goose goes by the order of their ids.
	rewriteRecord = "WITH old AS (DELETE FROM " + Table + " RETURNING version_id, tstamp) INSERT INTO " + Table + ` (version_id, is_applied, tstamp)
		SELECT v, true, COALESCE((SELECT max(tstamp) FROM old WHERE version_id = v), localtimestamp) FROM generate_series(0, $1::int) v ORDER BY v`
)

// repairRecord makes goose's record agree with the version of the schema. The version is proof
// enough, because each migration sets it in its last statement.
func repairRecord(ctx context.Context, db *sql.DB, version int, done func(string)) error {
	if version == 0 {
		return nil
	}
	whole, err := recordIsWhole(ctx, db, version)
	if err != nil || whole && version == Latest {
		return err
	}
	if _, err := db.ExecContext(ctx, advanceRecord); err != nil {
		return describe(fmt.Errorf("set the sequence of %s: %w", Table, err))
	}
	if whole {
		return nil
	}
	if _, err := db.ExecContext(ctx, rewriteRecord, version); err != nil {
		return describe(fmt.Errorf("repair %s: %w", Table, err))
	}
	done(repaired(incompleteRecord))
	return nil
}
