package admin

import (
	"context"
	"errors"
	"fmt"
	"strings"

	"github.com/jackc/pgx/v5"
	"github.com/jackc/pgx/v5/pgconn"

	"github.com/outbox/outbox/db/eventsdb"
	"github.com/outbox/outbox/event"
	"github.com/outbox/outbox/internal/pg/pgsession"
)

// copyTable is a table with copies of events. Users choose its name, so sqlc cannot write its
// statements.
type copyTable struct {
	name pgx.Identifier
	copyLayout
}

// copyLayout has the expressions for the parts of an event, and a condition that all copies meet.
type copyLayout struct{ id, aggregateType, aggregateID, eventType, data, isCopy string }

// copyLayouts has the forms that the query ErasableTables tells apart. A stranger's table can have
// the columns of [CopyTable] too, so a row must also look like a row of events.outbox.
var copyLayouts = map[string]copyLayout{
	"audit": {
		id: "outbox_id", aggregateType: "aggregate_type", aggregateID: "aggregate_id", eventType: "event_type",
		data: "payload -> 'data'", isCopy: "true",
	},
	"copies": {
		id: "id", aggregateType: "event ->> 'aggregate_type'", aggregateID: "event ->> 'aggregate_id'", eventType: "event ->> 'event_type'",
		data:   "event #> '{payload,data}'",
		isCopy: "event ->> 'id' = id::text AND event ?& '{payload, published_at, retry_count, next_retry_at}'",
	},
}

// ofAggregate is the condition for the aggregate $1/$2. PostgreSQL gives $2 the type of the id.
func (l copyLayout) ofAggregate() string {
	return "(" + l.aggregateID + " = $2 AND " + l.aggregateType + " = $1::text)"
}

// isRefused is the condition for a refused message.
func (l copyLayout) isRefused() string { return l.eventType + " = '" + event.RefusedType + "'" }

const problemRowsKept = "a trigger or a policy keeps rows from being deleted"

func asCopyTable(t eventsdb.ErasableTablesRow) (c copyTable, hasCopies bool) {
	layout, hasCopies := copyLayouts[t.Form]
	return copyTable{pgx.Identifier{t.Schema, t.Name}, layout}, hasCopies
}

// eraseCopies deletes the copies of some events. It lists the tables anew, because an archive may
// have just made one.
func (t *eraseTarget) eraseCopies(ctx context.Context, tx pgx.Tx, ids []int64, done *Erasure) error {
	tables, err := queries(tx).ErasableTables(ctx)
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

// fromClause selects the copies of the aggregate $1/$2, and the refused messages that meet a condition.
func (c copyTable) fromClause(refusedCondition string) string {
	return fmt.Sprintf(" FROM %s WHERE (%s OR %s AND %s) AND %s", c.name.Sanitize(), c.ofAggregate(), c.isRefused(), refusedCondition, c.isCopy)
}

// find adds the copies of an aggregate and of its refused messages to its traces. It reads the
// table once.
func (c copyTable) find(ctx context.Context, tx pgx.Tx, t *eraseTarget) error {
	// The data is NULL for an event of the aggregate itself.
	sql := fmt.Sprintf("SELECT %s, COALESCE((%s)::text, ''), CASE WHEN %s THEN NULL ELSE COALESCE(%s, 'null') END",
		c.id, c.aggregateID, c.ofAggregate(), c.data)
	before := len(t.ids)
	err := c.withSavepoint(ctx, tx, &t.Erasure, func(db eventsdb.DBTX) error {
		rows, err := db.Query(ctx, sql+c.fromClause("true"), t.typ, t.id.String())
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

// erase deletes the copies of an aggregate and of its refused messages among some ids. A table
// without any needs no DELETE privilege.
func (c copyTable) erase(ctx context.Context, tx pgx.Tx, t *eraseTarget, ids []int64, done *Erasure) error {
	from := c.fromClause("("+c.aggregateID+")::text = ANY ($3::text[])") + " AND " + c.id + " = ANY ($4::bigint[])"
	args := []any{t.typ, t.id.String(), t.refused.aggregateIDs, ids}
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

// withSavepoint runs statements under a savepoint. A refusal becomes the table's problem, so that a protected
// audit does not keep the data in all other tables.
func (c copyTable) withSavepoint(ctx context.Context, tx pgx.Tx, e *Erasure, fn func(eventsdb.DBTX) error) error {
	err := pgx.BeginFunc(ctx, tx, func(tx pgx.Tx) error { return fn(pgsession.Statements(tx)) })
	if pg, rejected := errors.AsType[*pgconn.PgError](err); rejected && pg.Code != deadlockDetected && ctx.Err() == nil {
		e.add(c.String(), 0, pg.Message)
		return nil
	}
	return err
}
