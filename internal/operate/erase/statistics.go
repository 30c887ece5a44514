package erase

import (
	"context"
	"errors"
	"fmt"
	"strings"

	"github.com/jackc/pgx/v5"
	"github.com/jackc/pgx/v5/pgconn"

	"github.com/outbox/outbox/internal/lib/words"
	"github.com/outbox/outbox/internal/operate/transaction"
	"github.com/outbox/outbox/internal/pg/eventsdb"
)

// dropStatistics removes sampled values from PostgreSQL's planner statistics (pg_stats), where
// erased data could survive. The migrations turn that sampling off, but they miss tables that have
// another owner or were created later.
//
// It drops the statistics of the tables that the current role owns. For each other table, it
// records a problem in e.
func (e *Result) dropStatistics(ctx context.Context, db transaction.DB, dryRun bool) error {
	tables, err := transaction.Queries(db).TablesWithStatistics(ctx, e.outboxTables())
	if err != nil || len(tables) == 0 {
		return err
	}
	if !dryRun {
		tables, err = e.dropOwnedStatistics(ctx, db, tables)
		if err != nil {
			return err
		}
	}

	for _, table := range tables {
		if dryRun && table.Owned {
			continue
		}
		e.add(table.Name, 0, fmt.Sprintf("pg_stats has some of its values: "+
			"as its owner, run SELECT events.outbox_drop_statistics(%s)", words.SQLLiteral(table.Quoted)))
	}
	return nil
}

// dropOwnedStatistics drops the statistics of the tables that the role owns, and returns the tables
// that still have statistics. It uses one transaction per table, because the table lock can block
// publishers.
func (e *Result) dropOwnedStatistics(
	ctx context.Context, db transaction.DB, tables []eventsdb.TablesWithStatisticsRow,
) ([]eventsdb.TablesWithStatisticsRow, error) {
	for _, table := range tables {
		if !table.Owned {
			continue
		}
		err := transaction.Write(ctx, db, func(_ pgx.Tx, q *eventsdb.Queries) error {
			return q.DropStatistics(ctx, table.Quoted)
		})
		if pg, rejected := errors.AsType[*pgconn.PgError](err); rejected && ctx.Err() == nil {
			e.add(table.Name, 0, "pg_stats has some of its values: "+pg.Message)
		} else if err != nil {
			return nil, err
		}
	}
	return transaction.Queries(db).TablesWithStatistics(ctx, e.outboxTables())
}

// outboxTables returns the tables in e that are known to hold outbox data. It omits a table that
// has the columns of admin.CopyTable but no copy of the aggregate, because that table may be
// unrelated.
func (e Result) outboxTables() (names []string) {
	for _, t := range e.Tables {
		if t.Rows > 0 || strings.HasPrefix(t.Name, eventTable) || t.Name == auditTable {
			names = append(names, t.Name)
		}
	}
	return names
}
