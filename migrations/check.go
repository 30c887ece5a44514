package migrations

import (
	"context"
	"database/sql"
	"errors"
	"fmt"
	"slices"

	"github.com/jackc/pgx/v5"

	"github.com/outbox/outbox/internal/pg/batch"
	"github.com/outbox/outbox/internal/pg/errtext"
	"github.com/outbox/outbox/internal/pg/eventsdb"
	"github.com/outbox/outbox/internal/pg/pgsession"
	"github.com/outbox/outbox/internal/pg/pgusable"
	"github.com/outbox/outbox/internal/pg/schema"
)

// Check returns the differences between a database and the schema that the migrations create. It
// changes nothing, and returns no differences unless the schema is at version [Latest]. The role
// needs SELECT on events.outbox and events.outbox_meta.
func Check(ctx context.Context, config *pgx.ConnConfig) (differences []schema.Difference, err error) {
	if !pgusable.Config(config) {
		return nil, errUnusableConfig
	}
	db := openDB(config)
	defer db.Close()
	_, differences, err = examine(ctx, db)
	return differences, err
}

// examine returns the schema version and, if the version is [Latest], the differences.
func examine(ctx context.Context, db *sql.DB) (version int, differences []schema.Difference, err error) {
	version, differences, err = examineRecord(ctx, db)
	if err != nil || version != Latest {
		return version, nil, err
	}
	err = withConn(ctx, db, func(conn *pgx.Conn) error {
		others, err := findDifferences(ctx, conn)
		differences = append(differences, others...)
		return err
	})
	return version, differences, err
}

// examineRecord returns the schema version, and a difference if goose's version table is
// incomplete.
func examineRecord(ctx context.Context, db *sql.DB) (int, []schema.Difference, error) {
	version, foreign, err := readVersion(ctx, db)
	// A worker's role may read the schema version, but not goose's table.
	if version > 0 && errtext.SQLState(err) == errtext.InsufficientPrivilege {
		return version, nil, nil
	}
	if err != nil || version != Latest || foreign {
		return version, nil, err
	}
	complete, err := isRecordComplete(ctx, db, version)
	if err != nil || complete {
		return version, nil, err
	}
	return version, []schema.Difference{incompleteRecord}, nil
}

// findDifferences checks first the schema's objects, and then the consistency of the rows.
func findDifferences(ctx context.Context, conn *pgx.Conn) ([]schema.Difference, error) {
	db := pgsession.Statements(conn)
	var differences, ids, progress []schema.Difference
	// Without their indexes, a check of the rows could delay the restore for long.
	checkRestored := func(ctx context.Context) error { return schema.CheckRestored(ctx, eventsdb.New(db)) }
	err := batch.Do(ctx, checkRestored, batch.With(&differences, schema.Differences, conn))
	if err != nil {
		return nil, err
	}
	isTableOrColumn := func(d schema.Difference) bool {
		return d.Want.Kind == schema.KindTable || d.Want.Kind == schema.KindColumn
	}
	if slices.ContainsFunc(differences, isTableOrColumn) {
		return differences, nil // The rows can be checked only after these are repaired.
	}

	err = batch.Do(ctx, batch.With(&ids, checkIDs, db), batch.With(&progress, checkProgress, eventsdb.New(db)))
	// The subscribers' progress is repaired last, because repairing objects can restore events.
	return slices.Concat(ids, differences, progress), err
}

// checkProgress finds subscriber state that is inconsistent with the other tables. It finds nothing
// if the role may not read that state.
func checkProgress(ctx context.Context, q *eventsdb.Queries) (differences []schema.Difference, err error) {
	var faults eventsdb.RowFaultsRow
	var rewound bool
	mayRead, err := q.MayLookAtRows(ctx)
	if mayRead {
		err = batch.Do(ctx, batch.Into(&faults, q.RowFaults), batch.With(&rewound, hasMarksAboveSequence, q))
	}
	if err != nil {
		return nil, fmt.Errorf("check the rows of subscribers: %w", err)
	}

	add := func(kind, relation, state string) {
		want := schema.Object{Kind: kind, Relation: relation}
		differences = append(differences, schema.Difference{Want: want, State: state})
	}
	if faults.StaleReceipts {
		add(schema.KindReceipt, "outbox_receipt", "left from an event that is gone")
	}
	if rewound {
		add(schema.KindMark, "outbox_mark", "left from an event that is gone")
	}
	if faults.LostGroups {
		add(schema.KindGroups, "outbox_group", schema.Missing)
	}
	if faults.LostSubscribers {
		add(schema.KindSubscribers, "outbox_subscriber", schema.Missing)
	}
	return differences, nil
}

const (
	// highestID selects the highest id that came from the sequence. Ids of 2^53 and above are
	// assumed to have been set explicitly.
	highestID = "SELECT COALESCE(max(id), 0) FROM events.outbox WHERE id < 9007199254740992"
	// lastValue is the SQL expression for the last id that a sequence allocated. For an unused
	// sequence it is the id before the first.
	lastValue = "CASE WHEN is_called THEN last_value ELSE last_value - 1 END"
)

// checkIDs detects a missing namespace for the public ids, and a sequence that is behind the
// existing events and would reuse their ids.
func checkIDs(ctx context.Context, db eventsdb.DBTX) (differences []schema.Difference, err error) {
	var hasNamespace bool
	if err := db.QueryRow(ctx, "SELECT EXISTS (SELECT FROM events.outbox_meta)").Scan(&hasNamespace); err != nil {
		return nil, fmt.Errorf("read the namespace: %w", err)
	}
	if !hasNamespace {
		differences = append(differences, schema.Difference{
			Want:  schema.Object{Kind: schema.KindNamespace, Relation: "outbox_meta"},
			State: schema.Missing,
		})
	}

	sequence, err := eventsdb.New(db).IDSequence(ctx)
	if errors.Is(err, pgx.ErrNoRows) || err == nil && !(sequence.Drawn && sequence.Readable) {
		return differences, nil
	}
	if err != nil {
		return nil, fmt.Errorf("find the sequence: %w", err)
	}

	// Read the table first. Otherwise a concurrent insert would make the sequence seem behind.
	var highest, last int64
	err = batch.Do(ctx,
		func(ctx context.Context) error { return db.QueryRow(ctx, highestID).Scan(&highest) },
		func(ctx context.Context) error {
			return db.QueryRow(ctx, "SELECT "+lastValue+" FROM "+sequence.Name).Scan(&last)
		},
	)
	if err != nil {
		return nil, fmt.Errorf("compare the sequence with the events: %w", err)
	}
	if last < highest {
		differences = append(differences, schema.Difference{
			Want:  schema.Object{Kind: schema.KindSequence, Relation: "outbox", Name: sequence.Name},
			State: fmt.Sprintf("at %d, below the highest id, %d", last, highest),
		})
	}
	return differences, nil
}
