package e2e_test

import (
	"context"
	"errors"
	"fmt"
	"os"
	"path/filepath"
	"strings"
	"sync/atomic"
	"testing"
	"time"

	"github.com/google/uuid"
	"github.com/jackc/pgx/v5"
	"github.com/jackc/pgx/v5/pgxpool"

	"github.com/outbox/outbox"
	"github.com/outbox/outbox/dispatch"
	"github.com/outbox/outbox/internal/lab/testrig/expect"
	"github.com/outbox/outbox/internal/lab/testrig/pgtest"
	"github.com/outbox/outbox/internal/operate/status"
	"github.com/outbox/outbox/migrations"
)

func (r *running) waitForLog(text string) {
	r.t.Helper()
	pgtest.Eventually(r.t, func() error {
		if !strings.Contains(r.log.String(), text) {
			return fmt.Errorf("want %q in the log, got:\n%s", text, r.log)
		}
		return nil
	})
}

func poolAt(t *testing.T, address string) *pgxpool.Pool {
	t.Helper()
	pool, err := pgxpool.New(context.Background(), address)
	if err != nil {
		t.Fatal(err)
	}
	t.Cleanup(pool.Close)
	return pool
}

// TestPoolOfAService uses a service's own pool, in each of pgx's query modes, on a database with
// unusual defaults.
func TestPoolOfAService(t *testing.T) {
	t.Parallel()
	for _, mode := range []string{"cache_statement", "cache_describe", "describe_exec", "exec&statement_cache_capacity=0&description_cache_capacity=0", "simple_protocol"} {
		t.Run(mode, func(t *testing.T) {
			if mode == "cache_statement" || mode == "describe_exec" {
				withoutPooler(t, "the service's own statements need one session in this mode")
			}
			t.Parallel()
			db := pgtest.Database(t)
			db.SetDefaults(t, "default_transaction_isolation = 'repeatable read'", "DateStyle = German")
			db.Exec(t, `ALTER TABLE events.outbox ADD CHECK (published_at IS NULL OR current_setting('transaction_isolation') = 'read committed')`)
			pool := poolOf(t, db.URL+"&default_query_exec_mode="+mode, 4)
			forHandler := directPoolOf(t, db.URL+"&default_transaction_isolation=read%20committed&default_query_exec_mode="+mode, 4)
			w := startWorker(t, outbox.Config{Pool: pool, Retry: dispatch.Ladder(time.Millisecond)}, func(w *outbox.Worker) {
				w.Subscribe("Plain", "test", outbox.HandlerFunc(func(context.Context, *outbox.Event) error { return nil }))
				w.Subscribe("Placed", "test", outbox.TypedTx(forHandler, func(_ context.Context, _ pgx.Tx, e *outbox.Event, _ struct{}) error {
					if e.Attempt == 1 {
						return errors.New("not yet")
					}
					return nil
				}))
			})
			for i, eventType := range []string{"Plain", "Placed"} {
				publish1(t, pool, newMessage(eventType))
				eventually(t, db.Pool, i+1, isDelivered)
			}
			if err := errors.Join(w.Check(t.Context()), w.stop()); err != nil || strings.Contains(w.log.String(), "_failing") {
				t.Errorf("error %v", err)
			}
			if o, err := status.Look(t.Context(), pool); err != nil || o.Rates.LastAt.IsZero() {
				t.Errorf("overview %+v, error %v", o, err)
			}
		})
	}
}

func TestWorkerWhoseSessionChanges(t *testing.T) { inBothGroups(t, testWorkerWhoseSessionChanges) }

func testWorkerWhoseSessionChanges(t *testing.T, group string) {
	withoutPooler(t, ownPooler)
	t.Parallel()
	db := pgtest.Database(t)
	pooler := db.PgBouncer(t, "pool_mode = session")
	events, handler := collect()
	w := startWorker(t, outbox.Config{DatabaseURL: pooler.URL, Group: orUnnamed(group)}, func(w *outbox.Worker) { w.Subscribe(outbox.AnyType, "test", handler) })
	publish1(t, db.Pool, newMessage("Before"))
	receive(t, events)
	eventually(t, db.Pool, 1, isDelivered)

	pooler.Tell(t, "SET pool_mode = 'transaction'")
	pooler.Tell(t, "RECONNECT")
	w.waitForLog("another server session")
	w.waitForLog("owner_unreachable")
	publish1(t, db.Pool, newMessage("After"))
	w.Wake()
	if h := w.Health(); h.Owner || len(events) > 0 {
		t.Errorf("%d events are delivered without the lock: %+v", len(events), h)
	}
	pooler.Tell(t, "SET pool_mode = 'session'")
	if e := receive(t, events); e.Type != "After" {
		t.Errorf("delivered %s", e.Type)
	}
}

// TestMigrationWithThePasswordOfAHook follows docs/connections.md#settings-and-passwords.
func TestMigrationWithThePasswordOfAHook(t *testing.T) {
	withoutPooler(t, "the pooler logs in with a fixed password")
	t.Parallel()
	_, as := pgtest.DatabaseOn(t, passwordServer(t)).AsWorker(t)
	config := poolAt(t, strings.Replace(as.URL, ":secret@", "@", 1)).Config()
	config.BeforeConnect = func(_ context.Context, c *pgx.ConnConfig) error {
		c.Password = "secret"
		return nil
	}
	expect.Error(t, migrations.Up(t.Context(), config.ConnConfig, nil), "password authentication failed")

	expect.NoError(t, config.BeforeConnect(t.Context(), config.ConnConfig))
	expect.NoError(t, migrations.Up(t.Context(), config.ConnConfig, nil))
}

func TestPasswordThatChanges(t *testing.T) {
	withoutPooler(t, "the pooler logs in with a fixed password")
	t.Parallel()
	db := pgtest.DatabaseOn(t, passwordServer(t))
	role, as := db.AsWorker(t)
	address := strings.Replace(as.URL, ":secret@", "@", 1)
	file := filepath.Join(t.TempDir(), "pgpass")
	var current atomic.Pointer[string]
	change := func() {
		password := uuid.NewString()
		current.Store(&password)
		if err := os.WriteFile(file, []byte("*:*:*:*:"+password), 0o600); err != nil {
			t.Fatal(err)
		}
		db.Exec(t, "ALTER ROLE "+role+" PASSWORD '"+password+"'")
		db.Exec(t, "SELECT pg_terminate_backend(pid) FROM pg_stat_activity WHERE usename = $1", role)
	}
	config := poolAt(t, address).Config()
	config.BeforeConnect = func(_ context.Context, c *pgx.ConnConfig) error { c.Password = *current.Load(); return nil }
	pool, err := pgxpool.NewWithConfig(t.Context(), config)
	if err != nil {
		t.Fatal(err)
	}
	defer pool.Close()
	change()
	for i, cfg := range []outbox.Config{
		{DatabaseURL: address + "&passfile=" + file},
		{DatabaseURL: address + "&passfile=" + file, ListenURL: address},
		{Pool: pool},
		{Pool: pool, ListenURL: address},
	} {
		_, handler := collect()
		w := startWorker(t, cfg, func(w *outbox.Worker) { w.Subscribe(outbox.AnyType, "test", handler) })
		change()
		w.waitForLog("owner_lost")
		publish1(t, db.Pool, newMessage("Placed"))
		eventually(t, db.Pool, i+1, isDelivered)
		if err := w.stop(); err != nil {
			t.Fatal(err)
		}
	}
}
