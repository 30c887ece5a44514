package e2e_test

import (
	"bytes"
	"context"
	"errors"
	"os"
	"slices"
	"strings"
	"sync"
	"testing"
	"time"

	"github.com/google/uuid"
	"github.com/jackc/pgx/v5"

	"github.com/outbox/outbox"
	"github.com/outbox/outbox/internal/lab/testrig/pgtest"
	"github.com/outbox/outbox/internal/pg/errtext"
	"github.com/outbox/outbox/migrations"
)

// swap replaces events.outbox with a copy, as docs/recovery.md describes. Triggers, settings and
// references stay with the old table.
func swap(t *testing.T, db *pgtest.DB) {
	t.Helper()
	text, err := os.ReadFile("../docs/recovery.md")
	if err != nil {
		t.Fatal(err)
	}
	_, text, _ = bytes.Cut(text, []byte("### Swapping the table"))
	_, text, _ = bytes.Cut(text, []byte("```sql\n"))
	statements, _, found := bytes.Cut(text, []byte("```"))
	if !found {
		t.Fatal("docs/recovery.md has no SQL for it")
	}
	if _, err := db.Pool.Exec(t.Context(), string(statements)); err != nil {
		t.Fatal(err)
	}
}

// TestSwappedTable swaps the table under publishers and two workers, starts another
// worker on it, and repairs it. Each event arrives once, in order.
func TestSwappedTable(t *testing.T) {
	t.Parallel()
	db := pgtest.Database(t)
	var mu sync.Mutex
	delivered := map[uuid.UUID][]int64{}
	collect := func(w *outbox.Worker) {
		w.Subscribe(outbox.AnyType, "test", outbox.HandlerFunc(func(_ context.Context, e *outbox.Event) error {
			mu.Lock()
			defer mu.Unlock()
			delivered[e.AggregateID] = append(delivered[e.AggregateID], e.ID)
			return nil
		}))
	}
	cfg := outbox.Config{DatabaseURL: db.URL, PollInterval: 100 * time.Millisecond, DegradedPollInterval: 50 * time.Millisecond}
	owner := startWorker(t, cfg, collect)
	startWorker(t, cfg, collect)

	published := map[uuid.UUID][]int64{}
	publish := func(n int) {
		t.Helper()
		var publishers sync.WaitGroup
		for range 4 {
			m := newMessage("Placed")
			publishers.Go(func() {
				var ids []int64
				for range n {
					id, err := outbox.PublishWithoutTransaction(context.Background(), db.Pool, m)
					if err != nil {
						t.Error(err)
						return
					}
					ids = append(ids, id)
				}
				mu.Lock()
				defer mu.Unlock()
				published[m.AggregateID] = ids
			})
		}
		publishers.Wait()
	}
	during := make(chan struct{})
	go func() {
		defer close(during)
		publish(100)
	}()
	eventually(t, db.Pool, 1, "id = 20") // Wait until the publishers are running.
	swap(t, db)
	<-during
	late := startWorker(t, cfg, collect)
	if log := late.log.String(); strings.Count(log, "schema_damaged") != 1 || !strings.Contains(log, "trigger outbox_notify of events.outbox is missing") || !strings.Contains(log, "outbox migrate up") {
		t.Errorf("the worker that starts says:\n%s", log)
	}
	publish(10)
	if err := migrations.Apply(t.Context(), db.URL); err != nil {
		t.Fatal(err)
	}
	publish(10)
	eventually(t, db.Pool, 0, isUndelivered)
	a := owner.Health().Partitions
	b := late.Health().Partitions
	if a < 21 || b < 21 {
		t.Errorf("the first worker has %d partitions, the last one %d", a, b)
	}
	if err := owner.stop(); err != nil {
		t.Error(err)
	}
	publish(10)
	eventually(t, db.Pool, 0, isUndelivered)

	mu.Lock()
	defer mu.Unlock()
	for aggregate, ids := range published {
		if !slices.Equal(delivered[aggregate], ids) {
			t.Errorf("delivered %d, want %d", delivered[aggregate], ids)
		}
	}
}

// TestSwappedTableWithoutItsSequence drops the old table, and the sequence with it.
func TestSwappedTableWithoutItsSequence(t *testing.T) {
	t.Parallel()
	db := pgtest.Database(t)
	events, handler := collect()
	cfg := outbox.Config{DatabaseURL: db.URL, PollInterval: 100 * time.Millisecond, DegradedPollInterval: 50 * time.Millisecond}
	subscribe := func(w *outbox.Worker) { w.Subscribe(outbox.AnyType, "test", handler) }
	first := startWorker(t, cfg, subscribe)
	receiveNew := func() {
		t.Helper()
		id := publish1(t, db.Pool, newMessage("Placed"))
		if e := receive(t, events); e.ID != id {
			t.Errorf("delivered %d, want %d", e.ID, id)
		}
	}
	receiveNew()
	swap(t, db)
	// The DROP locks the sequence before the new table, whose default it removes. A worker locks them
	// in the other order, so PostgreSQL can abort the DROP to end a deadlock.
	pgtest.Eventually(t, func() error {
		_, err := db.Pool.Exec(t.Context(), "DROP TABLE events.outbox_old CASCADE")
		if err != nil && errtext.SQLState(err) != errtext.DeadlockDetected {
			t.Fatal(err)
		}
		return err
	})
	// Without the sequence, an INSERT has to supply its own id.
	if _, err := db.Pool.Exec(t.Context(), "INSERT INTO events.outbox (id, aggregate_type, aggregate_id, event_type, payload) VALUES (1000, 'order', gen_random_uuid(), 'Placed', '{}')"); err != nil {
		t.Fatal(err)
	}
	if e := receive(t, events); e.ID != 1000 {
		t.Errorf("delivered %d, want 1000", e.ID)
	}
	eventually(t, db.Pool, 0, isUndelivered)
	// The DROP has removed the proof that the group's marks belong to these events.
	err := newDrainer(t, cfg, map[string]outbox.HandlerFunc{"test": takeEvent}).DryRun(t.Context())
	if !errors.Is(err, outbox.ErrNotMigrated) {
		t.Errorf("a start before the repair returned %v, want ErrNotMigrated", err)
	}
	if err := migrations.Apply(t.Context(), db.URL); err != nil {
		t.Fatal(err)
	}
	receiveNew()
	eventually(t, db.Pool, 0, isUndelivered)
	// The owner may lose its session once, if it was reading the sequence during the DROP.
	if log := first.log.String(); strings.Count(log, "owner_lost") > 1 {
		t.Errorf("the owner loses its place again and again:\n%s", log)
	}
	if len(events) > 0 {
		t.Errorf("%d events too many", len(events))
	}
}

// The receipt of a deleted event must not apply to a new event that reuses its id.
func TestEmptiedTableWithAReceipt(t *testing.T) {
	t.Parallel()
	db := pgtest.Database(t)
	publish1(t, db.Pool, newMessage("Placed"))
	if _, err := db.Pool.Exec(t.Context(), "SELECT events.outbox_complete(1, 'app/ledger'); TRUNCATE events.outbox RESTART IDENTITY CASCADE"); err != nil {
		t.Fatal(err)
	}
	events, handler := collect()
	startWorker(t, outbox.Config{DatabaseURL: db.URL}, func(w *outbox.Worker) {
		w.Subscribe(outbox.AnyType, "ledger", outbox.TypedTx(appPool(t, db), func(ctx context.Context, _ pgx.Tx, e *outbox.Event, _ map[string]int) error {
			return handler.Handle(ctx, e)
		}))
	})
	publish1(t, db.Pool, newMessage("Placed"))
	eventually(t, db.Pool, 0, isUndelivered)
	if len(events) != 1 {
		t.Errorf("the handler ran %d times", len(events))
	}
}
