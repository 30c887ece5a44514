package e2e_test

import (
	"context"
	"strings"
	"testing"
	"time"

	"github.com/jackc/pgx/v5"

	"github.com/outbox/outbox"
	"github.com/outbox/outbox/internal/lab/testrig/pgtest"
	"github.com/outbox/outbox/internal/operate/status"
)

func TestPooledGroups(t *testing.T) {
	withoutPooler(t, ownPooler)
	t.Parallel()
	db := pgtest.Database(t)
	address := db.PgBouncer(t, "pool_mode = transaction", "default_pool_size = 4", "server_round_robin = 1").URL
	events, handler := collect()
	subscribe := func(w *outbox.Worker) { w.Subscribe(outbox.AnyType, "test", handler) }
	cfg := outbox.Config{DatabaseURL: address, Pooled: true, Group: "billing", PollInterval: time.Second}
	billing := startWorker(t, cfg, subscribe)
	cfg.Group = "mail"
	cfg.OnPublished = func(ctx context.Context, tx pgx.Tx, ids []int64) error {
		_, err := tx.Exec(ctx, "SELECT $1::bigint[]", ids)
		return err
	}
	mail := startWorker(t, cfg, subscribe)
	for n := range 3 {
		id := publish1(t, db.Pool, newMessage("Placed"))
		a := receive(t, events)
		b := receive(t, events)
		if a.ID != id || b.ID != id {
			t.Fatalf("got %d and %d, want %d in both groups", a.ID, b.ID, id)
		}
		eventually(t, db.Pool, n+1, isDelivered)
	}
	h := mail.Health()
	if err := mail.Check(t.Context()); err != nil || !h.Owner || h.Degraded || h.Listening || h.Partitions != 64 {
		t.Errorf("%+v, %v", h, err)
	}
	direct := startWorker(t, outbox.Config{Pool: db.Pool, Group: "billing"}, subscribe)
	if w, err := status.FindWorkers(t.Context(), db.Pool); err != nil || len(w.Owners) != 2 || w.Standbys != 1 || w.BlockedBy != nil {
		t.Errorf("%+v, %v", w, err)
	}
	for _, w := range []*running{billing, mail} {
		if err := w.stop(); err != nil || strings.Contains(w.log.String(), "_failing") {
			t.Errorf("%v: %s", err, w.log)
		}
	}
	waitHealth(t, direct, "the take-over", func(h outbox.Health) bool { return h.Owner })
	if err := direct.stop(); err != nil {
		t.Fatal(err)
	}
	// The pooler's sessions retain no state from the workers.
	eventually(t, db.Pool, 0, `EXISTS (SELECT FROM pg_stat_activity a WHERE datname = current_database()
		AND (application_name LIKE 'outbox/owner%' OR pid IN (SELECT pid FROM pg_locks WHERE locktype = 'advisory')))`)
	client := db.At(address).Connect(t)
	for range 4 {
		var clean bool
		const sql = "SELECT current_setting('enable_sort') = 'on' AND NOT EXISTS (SELECT FROM pg_prepared_statements)"
		if err := client.QueryRow(t.Context(), sql, pgx.QueryExecModeExec).Scan(&clean); err != nil || !clean {
			t.Errorf("a session has kept a setting or a statement (%v)", err)
		}
	}
}

func TestPooledOwnerWithoutItsLockDeliversNothing(t *testing.T) {
	inBothGroups(t, testPooledOwnerWithoutItsLockDeliversNothing)
}

func testPooledOwnerWithoutItsLockDeliversNothing(t *testing.T, group string) {
	withoutPooler(t, ownPooler)
	t.Parallel()
	db := pgtest.Database(t)
	events, handler := collect()
	w := startWorker(t, outbox.Config{DatabaseURL: pgbouncer(t, db), Pooled: true, PollInterval: time.Second, Group: orUnnamed(group)}, func(w *outbox.Worker) {
		w.Subscribe(outbox.AnyType, "test", handler)
	})
	// While a fetch waits, the lock passes to another session, which publishes.
	other := db.Connect(t)
	run := func(sql string) {
		t.Helper()
		if _, err := other.Exec(t.Context(), sql); err != nil {
			t.Fatal(err)
		}
	}
	run("BEGIN; LOCK events.outbox")
	pgtest.Eventually(t, func() error {
		return db.Pool.QueryRow(t.Context(), `SELECT FROM pg_stat_activity
			WHERE datname = current_database() AND application_name = 'outbox/pooled' AND wait_event_type = 'Lock'`).Scan()
	})
	run(`SELECT pg_terminate_backend(pid) FROM pg_stat_activity WHERE datname = current_database() AND application_name LIKE '%+pooled';
		SELECT pg_advisory_lock(` + ownerLock + `, 0), events.publish('order', 1, 'Placed'); COMMIT`)
	waitHealth(t, w, "the loss", func(h outbox.Health) bool { return !h.Owner })
	if len(events) > 0 {
		t.Fatal("a former owner has delivered an event")
	}
	run("SELECT pg_advisory_unlock_all()")
	receive(t, events)
}
