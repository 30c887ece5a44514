package handlertx_test

import (
	"context"
	"fmt"
	"sync/atomic"
	"testing"
	"time"

	"github.com/jackc/pgx/v5/pgconn"

	"github.com/outbox/outbox"
	"github.com/outbox/outbox/internal/lab/testrig/expect"
	"github.com/outbox/outbox/internal/lab/testrig/pgtest"
)

func TestEachKindOfDatabase(t *testing.T) {
	t.Parallel()
	l := newLedger(t, 0)
	for database, c := range map[string]struct {
		roundTrips int32 // as the godoc of TypedTx and TypedSQLTx promises
		rolledBack string
	}{
		"pool":       {3, "must not commit or roll back"},
		"connection": {3, "must not commit or roll back"},
		"own type":   {4, "must not commit or roll back"},
		"pgx":        {4, "must not commit or roll back"},
		"lenient":    {5, "the commit was a rollback"},
	} {
		l.simulate(database+": writes take effect exactly once", 1, func(t *testing.T, s *service) {
			rest := run("SELECT 1/0")
			s.subscribe(s.handler(database, func(ctx context.Context, exec execFunc, e *outbox.Event) error {
				return rest(ctx, exec, e)
			}))
			s.FailAt(1)
			s.deliver(counted, pgtest.ErrInjected.Error())
			expect.Equal(t, "calls after a failed BEGIN", s.calls.Load(), 0)
			s.deliver(counted, "22012")
			rest = run("ROLLBACK")
			s.deliver(counted, c.rolledBack)

			rest = succeed
			s.roundTrips.Store(0)
			s.deliver(delivered, "")
			expect.Equal(t, "round trips of a delivery", s.roundTrips.Load(), c.roundTrips)
			s.deliver(delivered, "")
			expect.Equal(t, "calls for two failures, a success and a duplicate", s.calls.Load(), 3)
			expect.Equal(t, "log", s.logged(), "")
		})
	}
}

func TestTroubleWithConnections(t *testing.T) {
	t.Parallel()
	l := newLedger(t, 0)

	for _, database := range []string{"pool", "own type", "pgx"} {
		l.simulate(database+": a refused connection is an outage", 0, func(t *testing.T, s *service) {
			s.subscribe(s.handler(database, succeed))
			s.refusing.Store(true)
			s.deliver(outage, "refused")
			expect.Equal(t, "log of a call that need not be repeated", s.logged(), "")
		})
	}

	l.simulate("a login that the server rejects in an own Begin may be the event's fault", 0, func(_ *testing.T, s *service) {
		s.config.ConnConfig.Database = "no_such_tenant"
		s.subscribe(s.handler("own type", succeed))
		s.deliver(counted, "3D000")
	})

	for database, stale := range map[string]int32{"pool": 2, "pgx": 1} {
		l.simulate(database+": read-only connections are replaced", 1, func(_ *testing.T, s *service) {
			var logins atomic.Int32
			s.config.ConnConfig.AfterConnect = func(ctx context.Context, conn *pgconn.PgConn) error {
				login := logins.Add(1)
				return conn.Exec(ctx, fmt.Sprint("SET default_transaction_read_only = ", login <= stale)).Close()
			}
			s.subscribe(s.handler(database, succeed))
			if stale == 2 {
				s.fill(time.Millisecond)
			}
			s.deliver(free, "25006")
			s.deliver(delivered, "")
		})
	}

	l.simulate("a commit that cannot be confirmed is found by its receipt", 1, func(_ *testing.T, s *service) {
		s.subscribe(s.handler("lenient", func(context.Context, execFunc, *outbox.Event) error {
			s.FailAt(2) // the statement after COMMIT
			return nil
		}))
		s.deliver(delivered, "")
	})
}
