package db

import (
	"context"

	"github.com/jackc/pgx/v5"
	"github.com/jackc/pgx/v5/pgconn"

	"github.com/outbox/outbox/db/eventsdb"
)

// FreshPlans returns q, with every statement planned when it runs. It is for sessions of a pool,
// whose planner settings are not ours: PostgreSQL plans a prepared statement for good at its sixth
// execution, and keeps that plan, made perhaps for an almost empty table, while a burst makes the
// table large, until the next ANALYZE. Marking 1,000 events then read 100,000 rows and took 250 ms
// instead of 2 ms (TestFreshPlans). Planning costs 0.1 ms to 0.2 ms.
func FreshPlans(q eventsdb.DBTX) eventsdb.DBTX { return freshPlans{q} }

type freshPlans struct{ q eventsdb.DBTX }

// mode sends a statement without a name, so that nothing is kept of it on the server but for this
// execution.
func (f freshPlans) mode() pgx.QueryExecMode {
	conn, _ := f.q.(*pgx.Conn)
	if holder, ok := f.q.(interface{ Conn() *pgx.Conn }); ok { // a transaction
		conn = holder.Conn()
	}
	if conn == nil {
		return pgx.QueryExecModeCacheDescribe
	}
	const key = "outbox/mode" // Config makes a deep copy
	mode, known := conn.PgConn().CustomData()[key].(pgx.QueryExecMode)
	if !known {
		mode = pgx.QueryExecModeCacheDescribe
		if conn.Config().DescriptionCacheCapacity <= 0 {
			mode = pgx.QueryExecModeDescribeExec
		}
		conn.PgConn().CustomData()[key] = mode
	}
	return mode
}

func (f freshPlans) Exec(ctx context.Context, sql string, args ...any) (pgconn.CommandTag, error) {
	return f.q.Exec(ctx, sql, append([]any{f.mode()}, args...)...)
}

func (f freshPlans) Query(ctx context.Context, sql string, args ...any) (pgx.Rows, error) {
	return f.q.Query(ctx, sql, append([]any{f.mode()}, args...)...)
}

func (f freshPlans) QueryRow(ctx context.Context, sql string, args ...any) pgx.Row {
	return f.q.QueryRow(ctx, sql, append([]any{f.mode()}, args...)...)
}
