package admin

import (
	"context"
	"errors"
	"strings"

	"github.com/jackc/pgx/v5"
	"github.com/jackc/pgx/v5/pgconn"

	"github.com/outbox/outbox/db/eventsdb"
	"github.com/outbox/outbox/internal/lib/pgsession"
)

// copyTable is a table with copies of events. Users choose its name, so sqlc cannot write its
// statements.
type copyTable struct {
	name pgx.Identifier
	copyForm
}

// copyForm has the column of the event's id, and the condition for the aggregate $1/$2.
type copyForm struct{ id, condition string }

// copyForms has the forms that the query ErasableTables tells apart. A stranger's table can have
// the columns of [CopyTable] too, so a row must also look like a row of events.outbox.
var copyForms = map[string]copyForm{
	"audit": {"outbox_id", "aggregate_type = $1::text AND aggregate_id = $2::text::uuid"},
	"copies": {"id", "event ->> 'aggregate_id' = $2::text AND event ->> 'aggregate_type' = $1::text AND event ->> 'id' = id::text " +
		"AND event ?& '{payload, published_at, retry_count, next_retry_at}'"},
}

const keepsRows = "a trigger or a policy keeps rows from being deleted"

func asCopyTable(t eventsdb.ErasableTablesRow) (c copyTable, hasCopies bool) {
	form, hasCopies := copyForms[t.Form]
	return copyTable{pgx.Identifier{t.Schema, t.Name}, form}, hasCopies
}

// eraseCopies deletes the copies of some events. It lists the tables anew, because an archive may
// have just made one.
func (a aggregate) eraseCopies(ctx context.Context, tx pgx.Tx, ids []int64, done *Erasure) error {
	tables, err := queries(tx).ErasableTables(ctx)
	for _, table := range tables {
		if c, hasCopies := asCopyTable(table); hasCopies {
			if err := c.erase(ctx, tx, a, ids, done); err != nil {
				return err
			}
		}
	}
	return err
}

func (c copyTable) String() string { return strings.Join(c.name, ".") }

func (c copyTable) from() string { return " FROM " + c.name.Sanitize() + " WHERE " + c.condition }

// find returns the ids of an aggregate's copies, and counts them.
func (c copyTable) find(ctx context.Context, tx pgx.Tx, a aggregate, found *Erasure) (ids []int64, err error) {
	err = c.try(ctx, tx, found, func(db eventsdb.DBTX) error {
		return db.QueryRow(ctx, "SELECT ARRAY(SELECT "+c.id+c.from()+")", a.kind, a.id.String()).Scan(&ids)
	})
	found.add(c.String(), int64(len(ids)), "")
	return ids, err
}

// erase deletes an aggregate's copies among some ids. A table without any needs no DELETE
// privilege.
func (c copyTable) erase(ctx context.Context, tx pgx.Tx, a aggregate, ids []int64, done *Erasure) error {
	from := c.from() + " AND " + c.id + " = ANY ($3::bigint[])"
	return c.try(ctx, tx, done, func(db eventsdb.DBTX) error {
		var there int64
		if err := db.QueryRow(ctx, "SELECT count(*)"+from, a.kind, a.id.String(), ids).Scan(&there); err != nil || there == 0 {
			return err
		}
		deleted, err := db.Exec(ctx, "DELETE"+from, a.kind, a.id.String(), ids)
		if done.add(c.String(), deleted.RowsAffected(), ""); err == nil && deleted.RowsAffected() < there {
			done.add(c.String(), 0, keepsRows)
		}
		return err
	})
}

// try runs statements under a savepoint. A refusal becomes the table's problem, so that a protected
// audit does not keep the data in all other tables.
func (c copyTable) try(ctx context.Context, tx pgx.Tx, e *Erasure, do func(eventsdb.DBTX) error) error {
	err := pgx.BeginFunc(ctx, tx, func(tx pgx.Tx) error { return do(pgsession.Statements(tx)) })
	if pg, refused := errors.AsType[*pgconn.PgError](err); refused && pg.Code != deadlockDetected && ctx.Err() == nil {
		e.add(c.String(), 0, pg.Message)
		return nil
	}
	return err
}
