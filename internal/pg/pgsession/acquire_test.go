package pgsession_test

import (
	"context"
	"testing"
	"time"

	"github.com/jackc/pgx/v5"
	"github.com/jackc/pgx/v5/pgxpool"

	"github.com/outbox/outbox/internal/lab/testrig/netcut"
	"github.com/outbox/outbox/internal/lab/testrig/pgtest"
	"github.com/outbox/outbox/internal/lab/testrig/tier"
	"github.com/outbox/outbox/internal/pg/pgsession"
)

// idlePool returns a pool with one idle connection.
func idlePool(t *testing.T, config *pgxpool.Config) *pgxpool.Pool {
	t.Helper()
	config.MinConns = 0
	pool, err := pgxpool.NewWithConfig(t.Context(), config)
	if err != nil {
		t.Fatal(err)
	}
	t.Cleanup(pool.Close)
	err = pool.Ping(t.Context())
	if err != nil {
		t.Fatal(err)
	}
	return pool
}

// Each way to take an idle connection limits pgx's ping, although the pool has no PingTimeout.
func TestPingsHaveADeadline(t *testing.T) {
	t.Parallel()
	db := pgtest.EmptyDatabase(t)
	statement := func(ctx context.Context, pool pgsession.Pool) error {
		_, err := pgsession.Statements(pool).Exec(ctx, "SELECT 1")
		return err
	}
	diagnosis := func(ctx context.Context, pool pgsession.Pool) error {
		return pgsession.EvenIfFull(ctx, pool, func(*pgx.Conn) error { return nil })
	}
	transaction := func(ctx context.Context, pool pgsession.Pool) error {
		return pgsession.Within(ctx, pool, pgsession.Reading, func(pgx.Tx) error { return nil })
	}
	for name, c := range map[string]struct {
		use   func(context.Context, pgsession.Pool) error
		spare bool
	}{
		"statement":                {statement, false},
		"diagnosis":                {diagnosis, false},
		"statement with a spare":   {statement, true},
		"diagnosis with a spare":   {diagnosis, true},
		"transaction with a spare": {transaction, true},
	} {
		t.Run(name, func(t *testing.T) {
			var deadline time.Time
			config := db.Pool.Config()
			config.ShouldPing = func(ctx context.Context, _ pgxpool.ShouldPingParams) bool {
				deadline, _ = ctx.Deadline()
				return true
			}
			shared := idlePool(t, config)
			var spare *pgxpool.Pool
			if c.spare {
				spare = idlePool(t, db.Pool.Config())
				spare.Close() // Only the shared pool can answer.
			}
			ctx, cancel := context.WithTimeout(t.Context(), time.Hour)
			defer cancel()
			err := c.use(ctx, pgsession.WithSpare(shared, spare))
			if err != nil {
				t.Fatal(err)
			}
			if deadline.IsZero() || time.Until(deadline) > pgsession.PingTimeout {
				t.Errorf("the ping's deadline is %s, want one within %s: a silent connection would keep its place in the pool", deadline, pgsession.PingTimeout)
			}
		})
	}
}

func TestAcquirePassesASilentConnection(t *testing.T) {
	tier.In(t, tier.Slow)
	t.Parallel()
	db := pgtest.EmptyDatabase(t)
	silent := db.Proxy(t)
	route := netcut.New(t, "tcp", silent.Addr())
	config, err := pgxpool.ParseConfig(db.Through(t, route))
	if err != nil {
		t.Fatal(err)
	}
	config.ShouldPing = func(context.Context, pgxpool.ShouldPingParams) bool { return true }
	pool := idlePool(t, config)
	route.Redirect("tcp", db.Proxy(t).Addr())
	silent.Blackhole()
	defer silent.Cut()

	ctx, cancel := context.WithTimeout(t.Context(), time.Minute)
	defer cancel()
	conn, err := pgsession.Acquire(ctx, pool)
	if err != nil {
		t.Fatalf("got %v, want a new connection: only the idle one is silent", err)
	}
	conn.Release()
}
