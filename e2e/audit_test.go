package e2e_test

import (
	"context"
	"errors"
	"fmt"
	"strings"
	"sync/atomic"
	"testing"

	"github.com/jackc/pgx/v5"

	"github.com/outbox/outbox"
	"github.com/outbox/outbox/audit"
	"github.com/outbox/outbox/dispatch"
	"github.com/outbox/outbox/internal/lab/testrig/pgtest"
)

// TestWorkerAudits checks continuously that no event is published without an audit copy, or copied
// without being published.
func TestWorkerAudits(t *testing.T) { inBothGroups(t, testWorkerAudits) }

func testWorkerAudits(t *testing.T, group string) {
	t.Parallel()

	t.Run("the copy and the mark are there or neither is", func(t *testing.T) {
		t.Parallel()
		db := pgtest.Database(t)
		if _, err := audit.Create(t.Context(), db.Pool); err != nil {
			t.Fatal(err)
		}
		var joined atomic.Int64
		cfg := outbox.Config{DatabaseURL: db.URL, Group: orUnnamed(group), Audit: true, OnPublished: func(_ context.Context, _ pgx.Tx, ids []int64) error {
			if joined.Add(1)%3 == 0 {
				return errors.New("not now") // This rolls back the audit copy.
			}
			return nil
		}}
		startWorker(t, cfg, func(w *outbox.Worker) {
			w.Subscribe("Placed", "test", outbox.HandlerFunc(func(_ context.Context, e *outbox.Event) error {
				if e.ID%10 == 0 {
					return dispatch.Undeliverable(errors.New("never"))
				}
				return nil
			}))
		})
		const events = 200
		const wantPublished = events - events/10 // Dead letters stay unpublished.
		for range events {
			publish1(t, db.Pool, newMessage("Placed"))
		}
		pgtest.Eventually(t, func() error {
			var published, dead, copied, apart int
			err := db.Pool.QueryRow(t.Context(), `SELECT count(o.published_at), (SELECT count(*) FROM events.outbox_failures WHERE dead), count(a.outbox_id),
					count(*) FILTER (WHERE (o.published_at IS NULL) <> (a.outbox_id IS NULL))
				FROM events.outbox o FULL JOIN audit.events a ON a.outbox_id = o.id AND a.occurred_at = o.occurred_at AND a.published_at = o.published_at`).
				Scan(&published, &dead, &copied, &apart)
			if err != nil {
				t.Fatalf("count the copies: %v", err)
			}
			if apart > 0 {
				t.Fatalf("%d events have only one of published_at and a copy, want 0: both are committed together", apart)
			}
			if published != wantPublished {
				return fmt.Errorf("%d events are published, want %d: a failed hook is repeated", published, wantPublished)
			}
			if dead != events/10 {
				return fmt.Errorf("%d events are dead, want %d: the handler rejects every tenth", dead, events/10)
			}
			return nil
		})
	})

	t.Run("a table that has gone costs no event an attempt", func(t *testing.T) {
		t.Parallel()
		db := pgtest.Database(t)
		if _, err := audit.Create(t.Context(), db.Pool); err != nil {
			t.Fatal(err)
		}
		events, handler := collect()
		w := startWorker(t, outbox.Config{DatabaseURL: db.URL, Audit: true, Group: orUnnamed(group)}, func(w *outbox.Worker) { w.Subscribe("Placed", "test", handler) })
		if _, err := db.Pool.Exec(t.Context(), "ALTER TABLE audit.events RENAME TO elsewhere"); err != nil {
			t.Fatal(err)
		}
		publish1(t, db.Pool, newMessage("Placed"))
		receive(t, events)
		pgtest.Eventually(t, func() error {
			switch h := w.Health(); {
			case !h.Degraded:
				return fmt.Errorf("health = %+v, want it degraded: the audit table is gone", h)
			case h.Unsettled != 0:
				return fmt.Errorf("%d outcomes are unsettled, want 0: a delivery needs no published_at", h.Unsettled)
			case !strings.Contains(h.Reason, "audit.events"):
				return fmt.Errorf("reason = %q, want it to name the missing table audit.events", h.Reason)
			}
			return nil
		})
		eventually(t, db.Pool, 1, "published_at IS NULL")
		checkFailures(t, db, 0, "true")
		if _, err := db.Pool.Exec(t.Context(), "ALTER TABLE audit.elsewhere RENAME TO events"); err != nil {
			t.Fatal(err)
		}
		eventually(t, db.Pool, 1, isDelivered+" AND EXISTS (SELECT FROM audit.events a WHERE a.outbox_id = outbox.id)")
		pgtest.Eventually(t, func() error {
			if h := w.Health(); h.Degraded {
				return fmt.Errorf("the worker is degraded (%s), want it healthy: the audit table is back", h.Reason)
			}
			return nil
		})
		w.checkNoAttemptUsed(db)
		if len(events) > 0 {
			t.Errorf("the event came %d more times, want 0: a failed copy does not repeat the handler", len(events))
		}
	})

	t.Run("it does not start without the table", func(t *testing.T) {
		t.Parallel()
		db := pgtest.Database(t)
		w, err := outbox.NewWorker(configure(t, outbox.Config{DatabaseURL: db.URL, Audit: true, Group: orUnnamed(group)}))
		if err != nil {
			t.Fatal(err)
		}
		subscribeByName("test")(w)
		if err := w.Run(t.Context()); !errors.Is(err, audit.ErrNoTable) {
			t.Errorf("Run returned %v, want ErrNoTable: the audit table was never created", err)
		}
	})
}

func subscribeByName(names ...string) func(*outbox.Worker) {
	return func(w *outbox.Worker) {
		for _, name := range names {
			w.Subscribe("Placed", name, outbox.HandlerFunc(func(context.Context, *outbox.Event) error { return nil }))
		}
	}
}
