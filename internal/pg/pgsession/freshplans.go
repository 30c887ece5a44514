package pgsession

import (
	"context"

	"github.com/jackc/pgx/v5"
	"github.com/jackc/pgx/v5/pgconn"

	"github.com/outbox/outbox/internal/lib/timeout"
	"github.com/outbox/outbox/internal/pg/batch"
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

// connOf returns the connection behind q, or nil if a service's wrapper hides it.
func connOf(q eventsdb.DBTX) *pgx.Conn {
	if holder, ok := q.(interface{ Conn() *pgx.Conn }); ok { // a transaction
		return holder.Conn()
	}
	conn, _ := q.(*pgx.Conn)
	return conn
}

// mode returns a pgx mode that uses unnamed statements, whose plans the server does not keep.
func (f freshPlans) mode() pgx.QueryExecMode {
	conn := connOf(f.q)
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
	restore := useOurTypes(f.q)
	defer restore()
	return f.q.Exec(ctx, sql, append([]any{f.mode()}, args...)...)
}

func (f freshPlans) Query(ctx context.Context, sql string, args ...any) (pgx.Rows, error) {
	return queryWithOurTypes(ctx, f.q, sql, append([]any{f.mode()}, args...))
}

func (f freshPlans) QueryRow(ctx context.Context, sql string, args ...any) pgx.Row {
	rows, err := f.Query(ctx, sql, args...)
	return firstRow{rows, err}
}

// useOurTypes is [batch.UseOurTypes] for q's connection, unless a service's wrapper hides that.
func useOurTypes(q eventsdb.DBTX) (restore func()) {
	conn := connOf(q)
	if conn == nil {
		return func() {}
	}
	return batch.UseOurTypes(conn)
}

// queryWithOurTypes is q.Query, and keeps [useOurTypes] in effect until the rows are closed.
func queryWithOurTypes(ctx context.Context, q eventsdb.DBTX, sql string, args []any) (pgx.Rows, error) {
	timeout.Progress(ctx)
	restore := useOurTypes(q)
	rows, err := q.Query(ctx, sql, args...)
	return withCleanup(rows, err, func(err error) error {
		restore()
		return err
	})
}
