package migrations

import (
	"context"
	"errors"
	"fmt"
	"slices"

	"github.com/jackc/pgx/v5"

	"github.com/outbox/outbox/db/eventsdb"
	"github.com/outbox/outbox/internal/pg/errtext"
	"github.com/outbox/outbox/internal/schema"
)

// Check returns how a database differs from what the migrations make, and changes nothing. It
// returns nothing for a schema of another version than [Latest]. The role needs SELECT on
// events.outbox and events.outbox_meta.
func Check(ctx context.Context, config *pgx.ConnConfig) (differences []schema.Difference, err error) {
	_, differences, err = examine(ctx, config)
	return differences, err
}

// examine returns the version of the schema, and its differences if that is [Latest].
func examine(ctx context.Context, config *pgx.ConnConfig) (version int, differences []schema.Difference, err error) {
	version, differences, err = examineRecord(ctx, config)
	if err != nil || version != Latest {
		return version, nil, err
	}
	conn, err := pgx.ConnectConfig(ctx, workConfig(config))
	if err != nil {
		return version, nil, fmt.Errorf("connect: %w", err)
	}
	defer func() { err = errors.Join(err, conn.Close(context.WithoutCancel(ctx))) }()
	others, err := check(ctx, conn)
	return version, append(differences, others...), err
}

// examineRecord returns the version of the schema, and a difference if goose's record is
// incomplete.
func examineRecord(ctx context.Context, config *pgx.ConnConfig) (int, []schema.Difference, error) {
	db := openDB(config)
	defer db.Close()
	version, foreign, err := inspect(ctx, db)
	if version > 0 && errtext.SQLState(err) == notPrivileged { // as for the role of a worker
		return version, nil, nil
	}
	if err != nil || version != Latest || foreign {
		return version, nil, err
	}
	whole, err := recordIsWhole(ctx, db, version)
	if err != nil || whole {
		return version, nil, err
	}
	return version, []schema.Difference{incompleteRecord}, nil
}

func check(ctx context.Context, conn *pgx.Conn) ([]schema.Difference, error) {
	differences, err := schema.Differences(ctx, conn)
	if err != nil || slices.ContainsFunc(differences, func(d schema.Difference) bool {
		return d.Want.Kind == schema.KindTable || d.Want.Kind == schema.KindColumn
	}) {
		return differences, err // the rows come later
	}
	rows, err := lookAtRows(ctx, conn)
	if err != nil {
		return nil, err
	}
	progress, err := lookAtProgress(ctx, eventsdb.New(conn))
	return slices.Concat(rows, differences, progress), err // a repair of objects can bring events back
}

// lookAtProgress finds rows about subscribers that do not fit the other tables, if the role may
// read them.
func lookAtProgress(ctx context.Context, q *eventsdb.Queries) (differences []schema.Difference, err error) {
	var faults eventsdb.RowFaultsRow
	may, err := q.MayLookAtRows(ctx)
	if may {
		faults, err = q.RowFaults(ctx)
	}
	var rewound bool
	if may && err == nil {
		rewound, err = marksRewound(ctx, q)
	}
	if err != nil {
		return nil, fmt.Errorf("look at the rows of subscribers: %w", err)
	}
	if faults.StaleReceipts {
		differences = append(differences, schema.Difference{Want: schema.Object{Kind: schema.KindReceipt, Relation: "outbox_receipt"}, State: "left from an event that is gone"})
	}
	if rewound {
		differences = append(differences, schema.Difference{Want: schema.Object{Kind: schema.KindMark, Relation: "outbox_mark"}, State: "left from an event that is gone"})
	}
	if faults.LostGroups {
		differences = append(differences, schema.Difference{Want: schema.Object{Kind: schema.KindGroups, Relation: "outbox_group"}, State: schema.Missing})
	}
	if faults.LostSubscribers {
		differences = append(differences, schema.Difference{Want: schema.Object{Kind: schema.KindSubscribers, Relation: "outbox_subscriber"}, State: schema.Missing})
	}
	return differences, nil
}

const (
	// highestID is the highest id that can come from a sequence. Ids from 2^53 on were chosen by
	// somebody.
	highestID = "SELECT COALESCE(max(id), 0) FROM events.outbox WHERE id < 9007199254740992"
	// lastValue is the last id that a sequence has given out, or the one before the first.
	lastValue = "CASE WHEN is_called THEN last_value ELSE last_value - 1 END"
)

// lookAtRows finds a missing namespace, and a sequence that is behind the events and would repeat
// their ids.
func lookAtRows(ctx context.Context, conn *pgx.Conn) (differences []schema.Difference, err error) {
	var namespace bool
	if err := conn.QueryRow(ctx, "SELECT EXISTS (SELECT FROM events.outbox_meta)").Scan(&namespace); err != nil {
		return nil, fmt.Errorf("look for the namespace: %w", err)
	}
	if !namespace {
		differences = append(differences, schema.Difference{Want: schema.Object{Kind: schema.KindNamespace, Relation: "outbox_meta"}, State: schema.Missing})
	}
	sequence, err := eventsdb.New(conn).IDSequence(ctx)
	if errors.Is(err, pgx.ErrNoRows) || err == nil && !(sequence.Drawn && sequence.Readable) {
		return differences, nil
	}
	if err != nil {
		return nil, fmt.Errorf("look for the sequence: %w", err)
	}
	var highest, last int64 // in this order, because events can be inserted meanwhile
	err = conn.QueryRow(ctx, highestID).Scan(&highest)
	if err == nil {
		err = conn.QueryRow(ctx, "SELECT "+lastValue+" FROM "+sequence.Name).Scan(&last)
	}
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
