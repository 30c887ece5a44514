package pgsession

import (
	"context"

	"github.com/jackc/pgx/v5"
	"github.com/jackc/pgx/v5/pgconn"

	"github.com/outbox/outbox/internal/lib/timeout"
	"github.com/outbox/outbox/internal/pg/eventsdb"
)

// FreshPlans wraps q so that PostgreSQL plans every statement each time it runs. Use it for pool
// connections, whose planner settings the outbox does not control.
//
// From its sixth execution on, a prepared statement may keep one plan until the next ANALYZE. A
// plan made for an almost empty table is very slow after a burst of events: marking 1,000 events
// read 100,000 rows, and took 250 ms instead of 2 ms (see TestFreshPlans). Planning costs only 0.1
// to 0.2 ms.
func FreshPlans(q eventsdb.DBTX) eventsdb.DBTX { return freshPlans{q} }

type freshPlans struct{ q eventsdb.DBTX }

// mode returns a pgx mode that uses unnamed statements, whose plans the server does not keep.
func (f freshPlans) mode() pgx.QueryExecMode {
	conn, _ := f.q.(*pgx.Conn)
	if holder, ok := f.q.(interface{ Conn() *pgx.Conn }); ok { // a transaction
		conn = holder.Conn()
	}
	if conn == nil {
		return pgx.QueryExecModeCacheDescribe
	}

	// The mode is cached on the connection, because conn.Config makes a deep copy.
	const key = "outbox/mode"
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
	timeout.Progress(ctx)
	return f.q.Exec(ctx, sql, append([]any{f.mode()}, args...)...)
}

func (f freshPlans) Query(ctx context.Context, sql string, args ...any) (pgx.Rows, error) {
	timeout.Progress(ctx)
	return f.q.Query(ctx, sql, append([]any{f.mode()}, args...)...)
}

func (f freshPlans) QueryRow(ctx context.Context, sql string, args ...any) pgx.Row {
	timeout.Progress(ctx)
	return f.q.QueryRow(ctx, sql, append([]any{f.mode()}, args...)...)
}
