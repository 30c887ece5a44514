package e2e_test

import (
	"context"
	"errors"
	"fmt"
	"slices"
	"strings"
	"sync"
	"sync/atomic"
	"testing"
	"time"

	"github.com/google/uuid"

	"github.com/outbox/outbox"
	"github.com/outbox/outbox/dispatch"
	"github.com/outbox/outbox/internal/lab/testrig/pgtest"
	"github.com/outbox/outbox/internal/lib/groups"
	"github.com/outbox/outbox/migrations"
)

func TestWorker(t *testing.T) {
	t.Parallel()

	t.Run("an event is delivered after its commit, by notification alone", func(t *testing.T) {
		t.Parallel()
		db := pgtest.Database(t)
		events, handler := collect()
		startWorker(t, outbox.Config{DatabaseURL: db.URL}, func(w *outbox.Worker) { w.Subscribe("Placed", "test", handler) })
		tx, err := db.Pool.Begin(t.Context())
		if err != nil {
			t.Fatal(err)
		}
		m := newMessage("Placed")
		id := publish1(t, tx, m)
		other, err := db.Pool.Begin(t.Context())
		if err != nil {
			t.Fatal(err)
		}
		publish1(t, other, newMessage("Placed"))
		if err := other.Rollback(t.Context()); err != nil {
			t.Fatal(err)
		}
		if err := tx.Commit(t.Context()); err != nil {
			t.Fatal(err)
		}
		e := receive(t, events)
		if e.ID != id || e.Type != "Placed" || e.AggregateType != "order" || e.AggregateID != m.AggregateID || e.Version != 1 || e.Attempt != 1 {
			t.Errorf("delivered %+v", e)
		}
		public, err := outbox.LookupPublicID(t.Context(), db.Pool, id)
		if err != nil || public != e.PublicID {
			t.Errorf("public id %s by look-up (%v), %s as delivered", public, err, e.PublicID)
		}
		eventually(t, db.Pool, 1, isDelivered)
		if len(events) > 0 {
			t.Error("an event that was rolled back was delivered")
		}
	})

	t.Run("settings of a pool in an address do not reach the server", func(t *testing.T) {
		t.Parallel()
		db := pgtest.EmptyDatabase(t)
		address := db.URL + "&pool_max_conns=3"
		if err := migrations.Apply(t.Context(), address); err != nil {
			t.Fatal(err)
		}
		events, handler := collect()
		startWorker(t, outbox.Config{DatabaseURL: address, ListenURL: address}, func(w *outbox.Worker) { w.Subscribe(outbox.AnyType, "test", handler) })
		publish1(t, db.Pool, newMessage("Placed"))
		receive(t, events)
	})

	t.Run("a wake of the embedding service finds an event without the trigger", func(t *testing.T) {
		t.Parallel()
		db := pgtest.Database(t)
		if _, err := db.Pool.Exec(t.Context(), "ALTER TABLE events.outbox DISABLE TRIGGER outbox_notify"); err != nil {
			t.Fatal(err)
		}
		events, handler := collect()
		w := startWorker(t, outbox.Config{DatabaseURL: db.URL}, func(w *outbox.Worker) { w.Subscribe(outbox.AnyType, "test", handler) })
		id := publish1(t, db.Pool, newMessage("Placed"))
		w.Wake()
		if e := receive(t, events); e.ID != id {
			t.Errorf("delivered %d, want %d", e.ID, id)
		}
	})

	t.Run("many sessions, COPY and multi-row statements: each aggregate is delivered in order", func(t *testing.T) {
		t.Parallel()
		db := pgtest.Database(t)
		var mu sync.Mutex
		seen := make(map[uuid.UUID][]int64)
		startWorker(t, outbox.Config{DatabaseURL: db.URL}, func(w *outbox.Worker) {
			w.Subscribe(outbox.AnyType, "test", outbox.HandlerFunc(func(_ context.Context, e *outbox.Event) error {
				mu.Lock()
				defer mu.Unlock()
				seen[e.AggregateID] = append(seen[e.AggregateID], e.ID)
				return nil
			}))
		})
		var group sync.WaitGroup
		for range 8 {
			group.Go(func() {
				m := newMessage("Placed")
				for range 30 {
					if _, err := outbox.PublishWithoutTransaction(context.Background(), db.Pool, m); err != nil {
						t.Error(err)
					}
					if _, err := publishAll(context.Background(), db.Pool, m, m, m); err != nil {
						t.Error(err)
					}
				}
			})
		}
		group.Wait()
		eventually(t, db.Pool, 8*30*4, isDelivered)
		mu.Lock()
		defer mu.Unlock()
		for aggregate, ids := range seen {
			if len(ids) != 120 || !slices.IsSorted(ids) {
				t.Errorf("aggregate %s: %v", aggregate, ids)
			}
		}
	})
}

func TestWorkerInAnyGroup(t *testing.T) { inBothGroups(t, testWorkerInAnyGroup) }

func testWorkerInAnyGroup(t *testing.T, group string) {
	t.Parallel()

	t.Run("a retry calls only the subscribers that have not succeeded, also after a restart", func(t *testing.T) {
		t.Parallel()
		db := pgtest.Database(t)
		var calls [2]atomic.Int32
		register := func(w *outbox.Worker) {
			w.Subscribe("Placed", "good", outbox.HandlerFunc(func(context.Context, *outbox.Event) error { calls[0].Add(1); return nil }))
			w.Subscribe(outbox.AnyType, "bad", outbox.HandlerFunc(func(context.Context, *outbox.Event) error {
				if calls[1].Add(1) < 3 {
					return errors.New("not yet")
				}
				return nil
			}))
		}
		cfg := outbox.Config{DatabaseURL: db.URL, Retry: dispatch.Ladder(time.Millisecond, never), Group: orUnnamed(group)}
		w := startWorker(t, cfg, register)
		publish1(t, db.Pool, newMessage("Placed"))
		awaitFailures(t, db, 1, "retry_count = 2 AND last_error = 'not yet' AND subscriber = '"+groups.Stored(group, "bad")+"'")
		if err := w.stop(); err != nil {
			t.Fatal(err)
		}
		if _, err := db.Pool.Exec(t.Context(), "UPDATE events.outbox_owed SET next_retry_at = now()"); err != nil {
			t.Fatal(err)
		}
		startWorker(t, cfg, register)
		eventually(t, db.Pool, 1, isDelivered)
		good := calls[0].Load()
		bad := calls[1].Load()
		if good != 1 || bad != 3 {
			t.Errorf("good was called %d times and bad %d times, want 1 and 3", good, bad)
		}
	})

	t.Run("a panic is a failure, and its stack is logged", func(t *testing.T) {
		t.Parallel()
		db := pgtest.Database(t)
		w := startWorker(t, outbox.Config{DatabaseURL: db.URL, Group: orUnnamed(group)}, func(w *outbox.Worker) {
			w.Subscribe(outbox.AnyType, "test", outbox.HandlerFunc(func(context.Context, *outbox.Event) error { panic("oh") }))
		})
		publish1(t, db.Pool, newMessage("Placed"))
		awaitFailures(t, db, 1, "retry_count = 1 AND last_error LIKE '%panic: oh%' AND next_retry_at > now() + interval '50 s'")
		if log := w.log.String(); !strings.Contains(log, "worker_test.go") {
			t.Errorf("no stack in the log:\n%s", log)
		}
	})

	t.Run("a type that nobody subscribes to holds up nobody, and waits for a worker that knows it", func(t *testing.T) {
		t.Parallel()
		db := pgtest.Database(t)
		events, handler := collect()
		w := startWorker(t, outbox.Config{DatabaseURL: db.URL, Group: orUnnamed(group)}, func(w *outbox.Worker) { w.Subscribe("Placed", "test", handler) })
		unknown := newMessage("Unknown")
		known := newMessage("Placed")
		known.AggregateType = unknown.AggregateType
		known.AggregateID = unknown.AggregateID
		publish1(t, db.Pool, unknown)
		publish1(t, db.Pool, known)
		if e := receive(t, events); e.Type != "Placed" {
			t.Errorf("received %s", e.Type)
		}
		awaitFailures(t, db, 1, "subscriber = '' AND dead")
		if err := w.stop(); err != nil {
			t.Fatal(err)
		}
		startWorker(t, outbox.Config{DatabaseURL: db.URL, Group: orUnnamed(group)}, func(w *outbox.Worker) { w.Subscribe(outbox.AnyType, "test", handler) })
		if e := receive(t, events); e.Type != "Unknown" {
			t.Errorf("received %s", e.Type)
		}
		eventually(t, db.Pool, 2, "published_at IS NOT NULL AND NOT EXISTS (SELECT FROM events.outbox_owed)")
	})

	t.Run("a standby says where the owner delivers, if that is elsewhere", func(t *testing.T) {
		t.Parallel()
		db := pgtest.Database(t)
		_, handler := collect()
		subscribe := func(names ...string) func(*outbox.Worker) {
			return func(w *outbox.Worker) {
				for _, name := range names {
					name, options := declared(name)
					w.Subscribe("Placed", name, handler, options...)
				}
			}
		}
		startWorker(t, outbox.Config{DatabaseURL: db.URL, Group: orUnnamed(group)}, subscribe("shipping", "receipts"))
		same := startWorker(t, outbox.Config{DatabaseURL: db.URL, Group: orUnnamed(group)}, subscribe("receipts", "shipping"))
		other := startWorker(t, outbox.Config{DatabaseURL: db.URL, Group: orUnnamed(group)}, subscribe("analytics<!shipping<!receipts"))
		pgtest.Eventually(t, func() error {
			if log := other.log.String(); !strings.Contains(log, `"owner_delivers_to":"receipts, shipping","this_worker_delivers_to":"analytics"`) {
				return fmt.Errorf("the log of the other program says\n%s", log)
			}
			return nil
		})
		if log := same.log.String(); strings.Contains(log, "elsewhere") {
			t.Errorf("a replica warns of its like:\n%s", log)
		}
	})
}

func TestWorkerWithoutItsListener(t *testing.T) {
	t.Parallel()

	t.Run("the direct address is cut: events arrive by polling, and notifications once it heals", func(t *testing.T) {
		withoutPooler(t, "the owner falls back only to a main address that is direct")
		t.Parallel()
		db := pgtest.Database(t)
		proxy := db.Proxy(t)
		events, handler := collect()
		w := startWorker(t, outbox.Config{
			DatabaseURL: db.URL, ListenURL: db.Through(t, proxy), PollInterval: 100 * time.Millisecond, DegradedPollInterval: 20 * time.Millisecond,
		}, func(w *outbox.Worker) { w.Subscribe(outbox.AnyType, "test", handler) })
		waitHealth(t, w, "listening", func(h outbox.Health) bool { return h.Listening && h.Owner })
		proxy.Cut()
		waitHealth(t, w, "degraded", func(h outbox.Health) bool { return h.Degraded && h.Reason != "" })
		publish1(t, db.Pool, newMessage("Placed"))
		receive(t, events)
		proxy.Heal()
		waitHealth(t, w, "listening again", func(h outbox.Health) bool { return h.Listening && !h.Degraded && h.Reconnects > 0 })
		publish1(t, db.Pool, newMessage("Placed"))
		receive(t, events)
	})

	t.Run("the direct address swallows everything: events arrive by polling", func(t *testing.T) {
		withoutPooler(t, "the owner falls back only to a main address that is direct")
		t.Parallel()
		db := pgtest.Database(t)
		proxy := db.Proxy(t)
		events, handler := collect()
		w := startWorker(t, outbox.Config{
			DatabaseURL: db.URL, ListenURL: db.Through(t, proxy), PollInterval: 100 * time.Millisecond, DegradedPollInterval: 20 * time.Millisecond,
		}, func(w *outbox.Worker) { w.Subscribe(outbox.AnyType, "test", handler) })
		waitHealth(t, w, "listening", func(h outbox.Health) bool { return h.Listening && h.Owner })
		proxy.Blackhole()
		for range 3 {
			publish1(t, db.Pool, newMessage("Placed"))
			receive(t, events)
		}
		waitHealth(t, w, "degraded", func(h outbox.Health) bool { return h.Degraded })
		proxy.Heal()
		waitHealth(t, w, "listening again", func(h outbox.Health) bool { return h.Listening && !h.Degraded })
	})

	t.Run("a trigger that is switched off shows as degraded", func(t *testing.T) {
		t.Parallel()
		db := pgtest.Database(t)
		if _, err := db.Pool.Exec(t.Context(), "ALTER TABLE events.outbox DISABLE TRIGGER outbox_notify"); err != nil {
			t.Fatal(err)
		}
		events, handler := collect()
		w := startWorker(t, outbox.Config{DatabaseURL: db.URL, PollInterval: 20 * time.Millisecond, DegradedPollInterval: 10 * time.Millisecond},
			func(w *outbox.Worker) { w.Subscribe(outbox.AnyType, "test", handler) })
		// Try repeatedly: a poll can also find an event while it catches up, which proves nothing.
		deadline := time.Now().Add(waitTimeout)
		for !w.Health().Degraded && time.Now().Before(deadline) {
			publish1(t, db.Pool, newMessage("Placed"))
			receive(t, events)
			eventually(t, db.Pool, 0, isUndelivered)
		}
		waitHealth(t, w, "degraded", func(h outbox.Health) bool { return h.Degraded && strings.Contains(h.Reason, "migrate notify") })
	})
}

func waitHealth(t *testing.T, w *running, what string, condition func(outbox.Health) bool) {
	t.Helper()
	pgtest.Eventually(t, func() error {
		if h := w.Health(); !condition(h) {
			return fmt.Errorf("health = %+v, want the worker to be %s\n%s", h, what, w.log)
		}
		return nil
	})
}

func TestWorkerRefusesToStart(t *testing.T) {
	t.Parallel()
	run := func(t *testing.T, cfg outbox.Config) error {
		t.Helper()
		cfg.ConnectTimeout = 5 * time.Second
		w, err := outbox.NewWorker(configure(t, cfg))
		if err != nil {
			return err
		}
		subscribeByName("test")(w)
		return w.Run(t.Context())
	}
	oneLine := func(t *testing.T, err error, want string) {
		t.Helper()
		if err == nil || !strings.Contains(err.Error(), want) {
			t.Errorf("error %v, want one with %q", err, want)
		}
	}

	t.Run("without a schema", func(t *testing.T) {
		t.Parallel()
		err := run(t, outbox.Config{DatabaseURL: pgtest.EmptyDatabase(t).URL})
		oneLine(t, err, "run `outbox migrate up`")
		if !errors.Is(err, outbox.ErrNotMigrated) {
			t.Errorf("%v is not ErrNotMigrated", err)
		}
	})

	t.Run("on a table that is not migrated", func(t *testing.T) {
		t.Parallel()
		db := pgtest.EmptyDatabase(t)
		if _, err := db.Pool.Exec(t.Context(), "CREATE SCHEMA events; CREATE TABLE events.outbox (id bigserial)"); err != nil {
			t.Fatal(err)
		}
		oneLine(t, run(t, outbox.Config{DatabaseURL: db.URL}), "adopt it")
	})

	t.Run("on an older schema", func(t *testing.T) {
		t.Parallel()
		db := pgtest.Database(t)
		const older = "CREATE OR REPLACE FUNCTION events.outbox_schema_version() RETURNS INTEGER LANGUAGE sql AS 'SELECT 1'"
		if _, err := db.Pool.Exec(t.Context(), older); err != nil {
			t.Fatal(err)
		}
		oneLine(t, run(t, outbox.Config{DatabaseURL: db.URL}), "has version 1")
	})

	for name, c := range map[string]struct{ change, want string }{
		"without a table":     {"DROP TABLE events.outbox_delivery", "table events.outbox_delivery is missing; run `outbox migrate up`"},
		"without a column":    {"ALTER TABLE events.outbox DROP COLUMN last_error", "column last_error of events.outbox is missing; run `outbox migrate up`"},
		"without a function":  {"DROP FUNCTION events.outbox_close_gate", "function events.outbox_close_gate() is missing; run `outbox migrate up`"},
		"without a namespace": {"DELETE FROM events.outbox_meta; INSERT INTO events.outbox_subscriber (name) VALUES ('mail')", "has lost the namespace of the public ids; restore events.outbox_meta, or run `outbox migrate up`"},
	} {
		t.Run(name, func(t *testing.T) {
			t.Parallel()
			db := pgtest.Database(t)
			if _, err := db.Pool.Exec(t.Context(), c.change); err != nil {
				t.Fatal(err)
			}
			err := run(t, outbox.Config{DatabaseURL: db.URL})
			oneLine(t, err, c.want)
			if !errors.Is(err, outbox.ErrNotMigrated) {
				t.Errorf("%v is not ErrNotMigrated", err)
			}
		})
	}

	t.Run("without privileges", func(t *testing.T) {
		t.Parallel()
		db := pgtest.Database(t)
		role := "poor_" + db.Name
		if _, err := db.Pool.Exec(t.Context(), fmt.Sprintf("CREATE ROLE %s LOGIN; GRANT USAGE ON SCHEMA events TO %[1]s; GRANT SELECT ON events.outbox, events.outbox_meta TO %[1]s", role)); err != nil {
			t.Fatal(err)
		}
		t.Cleanup(func() {
			if _, err := db.Pool.Exec(context.Background(), fmt.Sprintf("DROP OWNED BY %s; DROP ROLE %[1]s", role)); err != nil {
				t.Error(err)
			}
		})
		err := run(t, outbox.Config{Pool: poolOf(t, db.URL+"&user="+role, 4)})
		oneLine(t, err, "GRANT UPDATE (published_at, retry_count, last_error, next_retry_at) ON events.outbox")
		if !errors.Is(err, outbox.ErrPrivileges) {
			t.Errorf("%v is not ErrPrivileges", err)
		}
	})

	t.Run("where nothing listens", func(t *testing.T) {
		withoutPooler(t, "it needs no server")
		t.Parallel()
		oneLine(t, run(t, outbox.Config{DatabaseURL: "postgres://127.0.0.1:1/none"}), "reach the database")
	})

	t.Run("with a subscription that was refused", func(t *testing.T) {
		t.Parallel()
		w, err := outbox.NewWorker(outbox.Config{DatabaseURL: "postgres://127.0.0.1:1/none"})
		if err != nil {
			t.Fatal(err)
		}
		w.Subscribe("", "test", outbox.HandlerFunc(func(context.Context, *outbox.Event) error { return nil }))
		oneLine(t, w.Run(t.Context()), "event type")
	})

	t.Run("with a configuration that is wrong, naming every field", func(t *testing.T) {
		t.Parallel()
		_, err := outbox.NewWorker(outbox.Config{Concurrency: -1, MaxAttempts: -1, BatchSize: 10, MaxBatchSize: 5})
		for _, field := range []string{"DatabaseURL", "Concurrency", "MaxAttempts", "MaxBatchSize"} {
			oneLine(t, err, field)
		}
	})
}
