package migrations

import (
	"context"
	"database/sql"
	"fmt"

	"github.com/outbox/outbox/internal/pg/schema"
)

// incompleteRecord is the difference for applied migrations that are missing from the record, which
// is goose's version table ([versionTable]). A schema-only dump causes that, as does a tool that
// empties all tables.
var incompleteRecord = schema.Difference{
	Want:  schema.Object{Kind: schema.KindRecord, Relation: "outbox_migrations"},
	State: "incomplete",
}

// isRecordComplete reports whether the record has a row for each migration up to version, plus
// goose's initial row for version 0.
func isRecordComplete(ctx context.Context, db *sql.DB, version int) (bool, error) {
	var recorded int
	if err := db.QueryRowContext(ctx, "SELECT count(DISTINCT version_id) FROM "+versionTable+" WHERE is_applied", undescribed).Scan(&recorded); err != nil {
		return false, withAdvice(fmt.Errorf("read %s: %w", versionTable, err))
	}
	return recorded > version, nil
}

const (
	// appliedAt is the time of the record's row m. The zone is missing before version 27. The cast
	// also serves this session's zone, which AT TIME ZONE could take for an abbreviation.
	appliedAt = "COALESCE(m.tstamp AT TIME ZONE NULLIF(to_jsonb(m) ->> 'time_zone', current_setting('TimeZone')), m.tstamp::timestamptz)"
	// advanceRecord moves the record's sequence past its rows. Logical replication copies the rows
	// but not the sequence.
	advanceRecord = "SELECT setval(pg_get_serial_sequence('" + versionTable + "', 'id'), max(id)) FROM " + versionTable
	// rewriteRecord replaces all rows, because goose relies on the order of their ids.
	rewriteRecord = "WITH old AS (DELETE FROM " + versionTable + " m RETURNING version_id, " + appliedAt + " AS tstamp) INSERT INTO " + versionTable + ` (version_id, is_applied, tstamp)
		SELECT v, true, COALESCE((SELECT max(tstamp) FROM old WHERE version_id = v), now()) FROM generate_series(0, $1::int) v ORDER BY v`
)

// repairRecord makes the record agree with the schema version. The version can be trusted, because
// each migration sets it in its last statement.
func repairRecord(ctx context.Context, db *sql.DB, version int, done func(string)) error {
	if version == 0 {
		return nil
	}
	complete, err := isRecordComplete(ctx, db, version)
	if err != nil || complete && version == Latest {
		return err
	}
	if _, err := db.ExecContext(ctx, advanceRecord); err != nil {
		return withAdvice(fmt.Errorf("set the sequence of %s: %w", versionTable, err))
	}
	if complete {
		return nil
	}
	if _, err := db.ExecContext(ctx, rewriteRecord, version); err != nil {
		return withAdvice(fmt.Errorf("repair %s: %w", versionTable, err))
	}
	done(repairedMessage(incompleteRecord))
	return nil
}
