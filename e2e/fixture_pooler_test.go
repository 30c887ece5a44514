package e2e_test

import (
	"context"
	"flag"
	"net/url"
	"strings"
	"sync"
	"testing"

	"github.com/jackc/pgx/v5"
	"github.com/jackc/pgx/v5/pgxpool"

	"github.com/outbox/outbox"
	"github.com/outbox/outbox/internal/lab/testrig/pgtest"
	"github.com/outbox/outbox/internal/lab/testrig/tier"
	"github.com/outbox/outbox/internal/tempdb/testdb"
)

// behindPooler is the switch of `.ci/full pooler`. It affects [configure], [poolOf] and [appPool].
// A test's own db.Pool stays direct, so that the test can watch and disturb the server.
var behindPooler = flag.Bool("pooler", false, "put the pools of workers and handlers behind PgBouncer, with a direct ListenURL")

// ownPooler is a reason for [withoutPooler].
const ownPooler = "it starts its own pooler"

// withoutPooler skips a test that cannot follow the switch.
func withoutPooler(t *testing.T, reason string) {
	t.Helper()
	if *behindPooler {
		tier.Elsewhere(t, "without -pooler, because "+reason)
	}
}

// route is one test's way to a database.
type route struct {
	t      *testing.T
	direct string
}

var (
	poolers    sync.Map // for each route, a func() string that returns its pooler's URL
	listenURLs sync.Map // for each *pgxpool.Pool behind a pooler, the direct URL
)

// mainAddress returns the URL that a pool uses instead of direct. With the switch, it leads through
// three PgBouncer processes, which the test's pools for that URL share.
func mainAddress(t *testing.T, direct string) string {
	t.Helper()
	if !*behindPooler {
		return direct
	}
	start, _ := poolers.LoadOrStore(route{t, direct}, sync.OnceValue(func() string { return startPooler(t, direct) }))
	return start.(func() string)()
}

// startPooler returns the URL of a new pooler, with the options of direct.
func startPooler(t *testing.T, direct string) string {
	t.Helper()
	address, err := url.Parse(direct)
	if err != nil {
		t.Fatal(err)
	}
	options := address.Query()
	for _, name := range []string{"host", "port", "sslmode"} {
		options.Del(name)
	}
	db := pgtest.DB{DB: &testdb.DB{URL: direct}}
	pooler := db.PgBouncers(t, 3,
		"server_round_robin = 1", // A client's next transaction gets another session.
		"server_login_retry = 1",
		"ignore_startup_parameters = extra_float_digits", // lib/pq sends it.
	)
	if len(options) == 0 {
		return pooler.URL
	}
	return pooler.URL + "&" + options.Encode()
}

// throughPooler gives a worker the two addresses of docs/connections.md.
func throughPooler(t *testing.T, cfg outbox.Config) outbox.Config {
	t.Helper()
	direct := cfg.DatabaseURL
	if cfg.Pool == nil {
		cfg.DatabaseURL = mainAddress(t, direct)
	} else {
		address, found := listenURLs.Load(cfg.Pool)
		if !found {
			t.Fatal("Config.Pool bypasses the pooler: use poolOf or appPool, or call withoutPooler")
		}
		direct = address.(string)
	}
	if cfg.ListenURL == "" && !cfg.Pooled {
		cfg.ListenURL = direct
	}
	return cfg
}

// poolOf returns a pool as a service opens it.
func poolOf(t *testing.T, address string, size int32, options ...func(*pgxpool.Config)) *pgxpool.Pool {
	t.Helper()
	if !*behindPooler {
		return directPoolOf(t, address, size, options...)
	}
	main := mainAddress(t, address)
	if !strings.Contains(main, "default_query_exec_mode") {
		main = unprepared(main)
	}
	pool := directPoolOf(t, main, size, options...)
	listenURLs.Store(pool, address)
	return pool
}

// appPool returns a pool for a worker or a handler, if any pool will do.
func appPool(t *testing.T, db *pgtest.DB) *pgxpool.Pool {
	t.Helper()
	if !*behindPooler {
		return db.Pool
	}
	return poolOf(t, db.URL, db.Pool.Stat().MaxConns())
}

// directPoolOf is like [poolOf], but ignores the switch.
func directPoolOf(t *testing.T, address string, size int32, options ...func(*pgxpool.Config)) *pgxpool.Pool {
	t.Helper()
	config, err := pgxpool.ParseConfig(address)
	if err != nil {
		t.Fatal(err)
	}
	config.MaxConns = size
	for _, option := range options {
		option(config)
	}
	pool, err := pgxpool.NewWithConfig(context.Background(), config)
	if err != nil {
		t.Fatal(err)
	}
	t.Cleanup(pool.Close)
	return pool
}

// A pooler shows by the process id that it makes up for each client.
func TestFixtureFollowsTheSwitch(t *testing.T) {
	t.Parallel()
	db := pgtest.Database(t)
	db.Exec(t, "CREATE TABLE seen (pooled boolean)")
	record := func(ctx context.Context, tx pgx.Tx) error {
		_, err := tx.Exec(ctx, "INSERT INTO public.seen SELECT pg_backend_pid() <> $1::bigint", int64(tx.Conn().PgConn().PID()))
		return err
	}
	hook := func(ctx context.Context, tx pgx.Tx, _ []int64) error { return record(ctx, tx) }
	handler := outbox.TypedTx(appPool(t, db), func(ctx context.Context, tx pgx.Tx, _ *outbox.Event, _ struct{}) error {
		return record(ctx, tx)
	})
	startWorker(t, outbox.Config{DatabaseURL: db.URL, OnPublished: hook}, func(w *outbox.Worker) { w.Subscribe("Paid", "ledger", handler) })
	backlog(t, db, "Paid", 1)
	want := "NOT pooled"
	if *behindPooler {
		want = "pooled"
	}
	awaitRows(t, db.Pool, "seen", 2, want)
	awaitRows(t, db.Pool, "events.outbox_subscriber", 1, "name = 'app/ledger'")
}
