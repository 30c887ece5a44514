package pgsession

import (
	"context"

	"github.com/jackc/pgx/v5"
	"github.com/jackc/pgx/v5/pgconn"

	"github.com/outbox/outbox/internal/pg/eventsdb"
)

const keepsSessionKey = "outbox/keeps-session"

// KeepPlans lets the connections of cfg prepare the statements that an idle worker repeats.
// keepsSession must report false if a transaction pooler could lose those statements.
func KeepPlans(cfg *pgx.ConnConfig, keepsSession func() bool) {
	if cfg.DefaultQueryExecMode != pgx.QueryExecModeCacheStatement || cfg.StatementCacheCapacity <= 0 {
		return
	}
	previousHook := cfg.AfterConnect
	cfg.AfterConnect = func(ctx context.Context, conn *pgconn.PgConn) error {
		conn.CustomData()[keepsSessionKey] = keepsSession
		if previousHook == nil {
			return nil
		}
		return previousHook(ctx, conn)
	}
}

// keepsPlan reports whether sql may bypass [FreshPlans] on conn.
func keepsPlan(conn *pgx.Conn, sql string) bool {
	switch sql {
	// These plans do not depend on the number of events: see TestKeptPlansAfterABurst.
	case eventsdb.MoveDue, eventsdb.CheckCheckpoint, eventsdb.SessionHere, eventsdb.ServerTime,
		eventsdb.RowSecurity, eventsdb.Obstacles:
		keepsSession, ok := conn.PgConn().CustomData()[keepsSessionKey].(func() bool)
		return ok && keepsSession()
	}
	return false
}

// query runs sql with a kept or a fresh plan.
func query(ctx context.Context, conn *pgx.Conn, sql string, args []any) (pgx.Rows, error) {
	if !keepsPlan(conn, sql) {
		return FreshPlans(conn).Query(ctx, sql, args...)
	}
	return queryWithOurTypes(ctx, conn, sql, args)
}
