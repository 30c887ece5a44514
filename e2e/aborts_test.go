package e2e_test

import (
	"context"
	"errors"
	"sync/atomic"
	"testing"
	"time"

	"github.com/jackc/pgx/v5"
	"github.com/jackc/pgx/v5/pgxpool"

	"github.com/outbox/outbox"
	"github.com/outbox/outbox/internal/lab/testrig/pgtest"
	"github.com/outbox/outbox/internal/lab/testrig/tier"
	"github.com/outbox/outbox/internal/tempdb/temppg"
)

const deadLetter = "id IN (SELECT outbox_id FROM events.outbox_owed WHERE next_retry_at = 'infinity')"

// A transaction is repeated only so often. So an event that is at fault becomes a dead letter, even
// if no other event succeeds in the meantime.
func TestEventThatAlwaysAborts(t *testing.T) {
	tier.In(t, tier.Slow, tier.Race, tier.Pooler)
	t.Parallel()
	server := passwordServer(t)
	for name, c := range map[string]struct {
		sql     string
		timeout time.Duration // the handler's own, for its statement
		calls   int32         // in one attempt
	}{
		"serialization failure": {"DO 'BEGIN RAISE serialization_failure; END'", never, 10},
		"ends its session":      {"SELECT pg_terminate_backend(pg_backend_pid()), pg_sleep(60)", never, 5},
		"unsupported feature":   {"DO 'BEGIN RAISE feature_not_supported; END'", never, 1},
		"its own timeout":       {"SELECT pg_sleep(60)", 50 * time.Millisecond, 1},
	} {
		for _, handler := range serviceHandlers[1:3] {
			t.Run(name+"/"+handler.name, func(t *testing.T) {
				t.Parallel()
				s := newService(t, server, servicePools[0], handler)
				var calls atomic.Int32
				s.during = func(ctx context.Context, exec execFunc, _ *outbox.Event, _ int) error {
					calls.Add(1)
					ctx, cancel := context.WithTimeout(ctx, c.timeout)
					defer cancel()
					return exec(ctx, c.sql)
				}
				s.start(outbox.WithMaxAttempts(1))
				s.pay(4)
				eventually(t, s.db.Pool, 4, deadLetter)
				if got := calls.Load(); got != 4*c.calls {
					t.Errorf("the handler was called %d times, want %d", got, 4*c.calls)
				}
			})
		}
	}
}

func TestEventThatRestartsTheServer(t *testing.T) {
	t.Parallel()
	s := newService(t, passwordServer(t), servicePools[0], serviceHandlers[1])
	s.during = func(context.Context, execFunc, *outbox.Event, int) error {
		return s.server.Restart(t.Context(), temppg.Fast)
	}
	r := s.start(outbox.WithMaxAttempts(1))
	s.pay(1)
	awaitLog(t, r.running, "event_dead")
	s.db.Pool.Reset() // pgxpool checks a connection only after a second without use
}

// These failures look like a lost connection or an outage, but are the event's.
func TestFailuresThatAreNotRepeated(t *testing.T) {
	t.Parallel()
	db := pgtest.Database(t)
	var tries atomic.Int32
	unknownTenant := directPoolOf(t, db.URL, 4, func(config *pgxpool.Config) {
		config.BeforeConnect = func(_ context.Context, c *pgx.ConnConfig) error {
			tries.Add(1)
			c.User = "dropped_tenant"
			return nil
		}
	})
	startWorker(t, outbox.Config{DatabaseURL: db.URL, MaxAttempts: 1}, func(w *outbox.Worker) {
		w.Subscribe("Paid", "rejected", outbox.TypedTx(tenantPool{unknownTenant}, succeed))
		w.Subscribe("Placed", "careless", outbox.TypedTx(appPool(t, db), func(ctx context.Context, tx pgx.Tx, _ *outbox.Event, _ any) error {
			tries.Add(1)
			_, err := tx.Query(ctx, "SELECT 1") // The open rows make the rollback fail.
			return errors.Join(err, errors.New("no"))
		}))
	})
	backlog(t, db, "Paid", 4)
	backlog(t, db, "Placed", 4)
	eventually(t, db.Pool, 8, deadLetter)
	if got := tries.Load(); got != 8 {
		t.Errorf("8 events took %d tries", got)
	}
}
