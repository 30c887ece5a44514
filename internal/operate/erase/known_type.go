package erase

import (
	"context"
	"fmt"

	"github.com/jackc/pgx/v5"

	"github.com/outbox/outbox/internal/operate/aggregate"
	"github.com/outbox/outbox/internal/operate/transaction"
	"github.com/outbox/outbox/internal/pg/eventsdb"
)

// KnowsType reports whether the database has any trace of the aggregate type in name: an event, a
// scheduled one, a copy, an entry in the catalogue, or an earlier erasure. It skips a table of
// copies that it cannot read.
func KnowsType(ctx context.Context, db transaction.DB, name string) (known bool, err error) {
	var types []string
	for _, a := range aggregate.ParseName(name) {
		types = append(types, a.Type)
	}
	err = transaction.Write(ctx, db, func(tx pgx.Tx, q *eventsdb.Queries) (err error) {
		known, err = q.KnowsAggregateType(ctx, types)
		if known || err != nil {
			return err
		}
		tables, err := q.ErasableTables(ctx)
		for _, table := range tables {
			c, hasCopies := asCopyTable(table)
			if !hasCopies || known || err != nil {
				continue
			}
			sql := fmt.Sprintf("SELECT EXISTS (SELECT FROM %s WHERE %s = ANY ($1::text[]) AND %s)",
				c.name.Sanitize(), c.aggregateType, c.isCopy)
			err = c.withSavepoint(ctx, tx, &Result{}, func(db eventsdb.DBTX) error {
				return db.QueryRow(ctx, sql, types).Scan(&known)
			})
		}
		return err
	})
	return known, explainPrivilege(err)
}
