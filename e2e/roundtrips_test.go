package e2e_test

import (
	"context"
	"database/sql"
	"fmt"
	"net"
	"sync/atomic"
	"testing"
	"time"

	"github.com/jackc/pgx/v5"
	"github.com/jackc/pgx/v5/pgxpool"
	"github.com/jackc/pgx/v5/stdlib"

	"github.com/outbox/outbox"
	"github.com/outbox/outbox/dispatch"
	"github.com/outbox/outbox/internal/lab/testrig/pgtest"
	"github.com/outbox/outbox/internal/lab/testrig/tier"
)

// countingConn counts requests. pgx sends each with one write, and then waits for the response.
type countingConn struct {
	net.Conn
	requests *atomic.Int64
}

func (c countingConn) Write(p []byte) (int, error) {
	c.requests.Add(1)
	return c.Conn.Write(p)
}

// countRequests makes a pool's connections count their requests, and never ping.
func countRequests(requests *atomic.Int64) func(*pgxpool.Config) {
	return func(config *pgxpool.Config) {
		config.ShouldPing = func(context.Context, pgxpool.ShouldPingParams) bool { return false }
		dial := config.ConnConfig.DialFunc
		config.ConnConfig.DialFunc = func(ctx context.Context, network, address string) (net.Conn, error) {
			conn, err := dial(ctx, network, address)
			return countingConn{conn, requests}, err
		}
	}
}

// transactionalHandlers returns a handler of each kind that runs stepBook on pool.
func transactionalHandlers(t *testing.T, pool *pgxpool.Pool) map[string]outbox.Handler {
	book := func(ctx context.Context, tx pgx.Tx, _ *outbox.Event, _ any) error {
		_, err := tx.Exec(ctx, stepBook)
		return err
	}
	sqlDB := stdlib.OpenDBFromPool(pool)
	t.Cleanup(func() { _ = sqlDB.Close() })
	return map[string]outbox.Handler{
		"pgx":    outbox.TypedTx(pool, book),
		"custom": outbox.TypedTx(tenantPool{pool}, book),
		"sql": outbox.TypedSQLTx(sqlDB, func(ctx context.Context, tx *sql.Tx, _ *outbox.Event, _ any) error {
			_, err := tx.ExecContext(ctx, stepBook)
			return err
		}),
		"own": outbox.HandlerFunc(func(ctx context.Context, e *outbox.Event) error {
			return pgx.BeginTxFunc(ctx, pool, pgx.TxOptions{IsoLevel: pgx.ReadCommitted}, func(tx pgx.Tx) error {
				if err := outbox.Complete(ctx, tx); err != nil {
					return err
				}
				return book(ctx, tx, e, nil)
			})
		}),
	}
}

// TestRoundTripsOfATransaction counts the requests on the handler's own connection.
func TestRoundTripsOfATransaction(t *testing.T) {
	withoutPooler(t, ownPooler)
	t.Parallel()
	for _, c := range []struct {
		handler  string
		mode     pgx.QueryExecMode
		poolSize int32
		pooler   bool
		want     int64
	}{
		{"pgx", pgx.QueryExecModeCacheStatement, 2, false, 3},
		{"pgx", pgx.QueryExecModeCacheStatement, 1, false, 3},
		{"pgx", pgx.QueryExecModeCacheDescribe, 2, true, 3},
		{"pgx", pgx.QueryExecModeExec, 2, true, 3},
		{"pgx", pgx.QueryExecModeSimpleProtocol, 2, true, 3},
		{"pgx", pgx.QueryExecModeDescribeExec, 2, true, 4},
		{"custom", pgx.QueryExecModeCacheStatement, 2, false, 4},
		{"sql", pgx.QueryExecModeCacheStatement, 1, false, 4},
		{"own", pgx.QueryExecModeCacheStatement, 2, false, 4},
	} {
		t.Run(fmt.Sprint(c), func(t *testing.T) {
			t.Parallel()
			const events = 3 // The first one prepares the statements.
			db := pgtest.Database(t)
			db.Exec(t, "CREATE TABLE effect (event BIGINT)")
			backlog(t, db, "Paid", events)
			address := db.URL
			if c.pooler {
				address = db.PgBouncer(t).URL
			}
			var requests atomic.Int64
			pool := poolOf(t, address, c.poolSize, countRequests(&requests), func(config *pgxpool.Config) {
				config.ConnConfig.DefaultQueryExecMode = c.mode
			})

			w, err := outbox.NewWorker(configure(t, outbox.Config{DatabaseURL: db.URL, Concurrency: 1, Retry: dispatch.Ladder(never)}))
			if err != nil {
				t.Fatal(err)
			}
			w.Use(func(next outbox.Handler) outbox.Handler {
				return outbox.HandlerFunc(func(ctx context.Context, e *outbox.Event) error {
					requests.Store(0)
					return next.Handle(ctx, e)
				})
			})
			w.Subscribe("Paid", "ledger", transactionalHandlers(t, pool)[c.handler], outbox.Transactional())
			_, err = w.Drain(t.Context())
			if err != nil {
				t.Fatal(err)
			}
			if got := requests.Load(); got != c.want {
				t.Errorf("the last event took %d round trips, want %d", got, c.want)
			}
			eventually(t, db.Pool, events, fmt.Sprint(isDelivered, " AND (SELECT count(*) FROM effect) = ", events))
		})
	}
}

// TestRoundTripsOfAStart counts the requests of a drain behind a proxy like Neon's, whose default
// for idle transactions must not add any.
func TestRoundTripsOfAStart(t *testing.T) {
	withoutPooler(t, "its budget is for one address")
	t.Parallel()
	const budget = 70 // of which about half precede the worker's first look at its group's lock
	db := pgtest.Database(t)
	db.SetDefaults(t, "idle_in_transaction_session_timeout = '5min'")
	var requests atomic.Int64
	pool := poolOf(t, db.LikeNeon(t), 4, countRequests(&requests))
	w, err := outbox.NewWorker(configure(t, outbox.Config{Pool: pool, Group: "billing"}))
	if err != nil {
		t.Fatal(err)
	}
	_, handler := collect()
	w.Subscribe("Paid", "ledger", handler)
	pgtest.Eventually(t, func() error { // The first drain registers, and a slow one runs periodic tasks.
		requests.Store(0)
		_, err := w.Drain(t.Context())
		if got := requests.Load(); err != nil || got > budget {
			return fmt.Errorf("a drain took %d round trips, want at most %d (%v)", got, budget, err)
		}
		return nil
	})
}

// ConnectTimeout applies to each wait. It is shorter here than any chain of statements.
func TestDistantDatabase(t *testing.T) {
	tier.In(t, tier.Slow, tier.Pooler)
	t.Parallel()
	db := pgtest.Database(t)
	neon := db.At(db.LikeNeon(t))
	network := neon.Proxy(t)
	network.Delay(50 * time.Millisecond)
	cfg := outbox.Config{DatabaseURL: neon.Through(t, network), ConnectTimeout: 1500 * time.Millisecond}
	events, handler := collect()
	w := startWorker(t, cfg, func(w *outbox.Worker) {
		w.Subscribe("Paid", "ledger", handler)
		if err := w.DryRun(t.Context()); err != nil {
			t.Error(err)
		}
	})
	backlog(t, db, "Paid", 1)
	receive(t, events)
	awaitLog(t, w, "listener healthy")
}
