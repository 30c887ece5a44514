package erase

import (
	"context"
	"errors"
	"fmt"
	"strings"

	"github.com/jackc/pgx/v5"
	"github.com/jackc/pgx/v5/pgconn"

	"github.com/outbox/outbox/event"
	"github.com/outbox/outbox/internal/operate/transaction"
	"github.com/outbox/outbox/internal/pg/errtext"
	"github.com/outbox/outbox/internal/pg/eventsdb"
	"github.com/outbox/outbox/internal/pg/pgsession"
)

// copyTable is a table in which admin.Erase looks for copies of events: audit.events, or a table
// written by admin.CopyTable. Users choose the names of the latter, so the SQL is built at run time
// instead of by sqlc.
type copyTable struct {
	name pgx.Identifier
	copyLayout
}

// copyLayout holds the SQL expressions that extract an event's fields from a row of a [copyTable].
type copyLayout struct {
	id, aggregateType, aggregateID, eventType, data string
	// isCopy is a condition that every real copy meets. It protects the rows of an unrelated table
	// that happens to have the columns that admin.CopyTable writes.
	isCopy string
}

// copyLayouts is keyed by the column "form" of the query ErasableTables.
var copyLayouts = map[string]copyLayout{
	"audit": {
		id:            "outbox_id",
		aggregateType: "aggregate_type",
		aggregateID:   "aggregate_id",
		eventType:     "event_type",
		data:          "payload -> 'data'",
		isCopy:        "true",
	},
	"copies": {
		id:            "id",
		aggregateType: "event ->> 'aggregate_type'",
		aggregateID:   "event ->> 'aggregate_id'",
		eventType:     "event ->> 'event_type'",
		data:          "event #> '{payload,data}'",
		isCopy:        "event ->> 'id' = id::text AND event ?& '{payload, published_at, retry_count, next_retry_at}'",
	},
}

// ofAggregate returns the SQL condition for the aggregate with type $1 and id $2. $2 has no cast,
// so that PostgreSQL infers uuid or text from the layout.
func (l copyLayout) ofAggregate() string {
	return "(" + l.aggregateID + " = $2 AND " + l.aggregateType + " = $1::text)"
}

// isRefused returns the SQL condition for a message that the inbox refused. See [refusedMessages].
func (l copyLayout) isRefused() string { return l.eventType + " = '" + event.RefusedType + "'" }

const problemRowsKept = "a trigger or a policy keeps rows from being deleted"

func asCopyTable(t eventsdb.ErasableTablesRow) (c copyTable, hasCopies bool) {
	layout, hasCopies := copyLayouts[t.Form]
	return copyTable{pgx.Identifier{t.Schema, t.Name}, layout}, hasCopies
}

// eraseCopies deletes the copies of the given events from all tables. It lists the tables again,
// because an archive run may have just created one.
func (t *target) eraseCopies(ctx context.Context, tx pgx.Tx, ids []int64, done *Result) error {
	tables, err := transaction.Queries(tx).ErasableTables(ctx)
	for _, table := range tables {
		if c, hasCopies := asCopyTable(table); hasCopies {
			if err := c.erase(ctx, tx, t, ids, done); err != nil {
				return err
			}
		}
	}
	return err
}

func (c copyTable) String() string { return strings.Join(c.name, ".") }

// fromClause returns FROM and WHERE clauses. They select the copies of the aggregate with type $1
// and id $2, and the refused messages that meet refusedCondition.
func (c copyTable) fromClause(refusedCondition string) string {
	return fmt.Sprintf(" FROM %s WHERE (%s OR %s AND %s) AND %s",
		c.name.Sanitize(), c.ofAggregate(), c.isRefused(), refusedCondition, c.isCopy)
}

// find scans the table once, and adds the copies of the target's events and refused messages to t.
func (c copyTable) find(ctx context.Context, tx pgx.Tx, t *target) error {
	// The third column is NULL for the aggregate's own events. For a refused message it holds the
	// data, which shows whether the message is about the aggregate.
	sql := fmt.Sprintf("SELECT %s, COALESCE((%s)::text, ''), CASE WHEN %s THEN NULL ELSE COALESCE(%s, 'null') END",
		c.id, c.aggregateID, c.ofAggregate(), c.data)
	before := len(t.ids)
	err := c.withSavepoint(ctx, tx, &t.Result, func(db eventsdb.DBTX) error {
		rows, err := db.Query(ctx, sql+c.fromClause("true"), t.Type, t.ID.String())
		if err != nil {
			return err
		}
		var id int64
		var aggregateID string
		var data []byte
		_, err = pgx.ForEachRow(rows, []any{&id, &aggregateID, &data}, func() error {
			switch {
			case data == nil:
				t.ids = append(t.ids, id)
			case t.isSubjectOf(data):
				t.ids = append(t.ids, id)
				t.refused.aggregateIDs = append(t.refused.aggregateIDs, aggregateID)
			}
			return nil
		})
		return err
	})
	t.add(c.String(), int64(len(t.ids)-before), "")
	return err
}

// erase deletes the target's copies among ids. It counts them first, so that a table without any
// needs no DELETE privilege.
func (c copyTable) erase(ctx context.Context, tx pgx.Tx, t *target, ids []int64, done *Result) error {
	from := c.fromClause("("+c.aggregateID+")::text = ANY ($3::text[])") + " AND " + c.id + " = ANY ($4::bigint[])"
	args := []any{t.Type, t.ID.String(), t.refused.aggregateIDs, ids}
	return c.withSavepoint(ctx, tx, done, func(db eventsdb.DBTX) error {
		var count int64
		if err := db.QueryRow(ctx, "SELECT count(*)"+from, args...).Scan(&count); err != nil || count == 0 {
			return err
		}
		deleted, err := db.Exec(ctx, "DELETE"+from, args...)
		done.add(c.String(), deleted.RowsAffected(), "")
		if err == nil && deleted.RowsAffected() < count {
			done.add(c.String(), 0, problemRowsKept)
		}
		return err
	})
}

// withSavepoint runs fn in a savepoint. If the server rejects a statement, the error is recorded in
// e as the table's problem. That way, one protected table does not prevent erasing the others. A
// deadlock or a cancellation is returned as an error.
func (c copyTable) withSavepoint(ctx context.Context, tx pgx.Tx, e *Result, fn func(eventsdb.DBTX) error) error {
	err := pgx.BeginFunc(ctx, tx, func(tx pgx.Tx) error { return fn(pgsession.Statements(tx)) })
	pg, rejected := errors.AsType[*pgconn.PgError](err)
	if rejected && pg.Code != errtext.DeadlockDetected && ctx.Err() == nil {
		e.add(c.String(), 0, pg.Message)
		return nil
	}
	return err
}
