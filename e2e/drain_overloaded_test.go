package e2e_test

import (
	"context"
	"errors"
	"sync"
	"sync/atomic"
	"testing"
	"time"

	"github.com/outbox/outbox"
	"github.com/outbox/outbox/dispatch"
	"github.com/outbox/outbox/internal/lab/testrig/pgtest"
)

func TestDrainWaitsForAShort503(t *testing.T) {
	t.Parallel()
	const events = 40
	var tried sync.Map
	// Ten refusals open the circuit breaker, and twelve probes take more than a second.
	overQuota := func(call, id int64) bool {
		_, isRetry := tried.LoadOrStore(id, true)
		return !isRetry && call > 5 && call <= 5+10+12
	}
	for name, tt := range map[string]struct {
		refuses            func(call, id int64) bool
		delivered, waiting int
	}{
		"a quota":             {overQuota, events, 0},
		"down from the start": {func(_, _ int64) bool { return true }, 0, 1},
		"down midway":         {func(call, _ int64) bool { return call > 5 }, 5, 1},
		"down for one tenant": {func(_, id int64) bool { return id%10 == 1 }, events - 4, 0},
	} {
		t.Run(name, func(t *testing.T) {
			t.Parallel()
			db := pgtest.Database(t)
			publishApart(t, db, events, "Paid")
			var calls atomic.Int64
			handle := func(_ context.Context, e *outbox.Event) error {
				call := calls.Add(1)
				if tt.refuses(call, e.ID) {
					return outbox.RetryAfter(time.Second, dispatch.Overloaded(errors.New("503")))
				}
				return nil
			}
			cfg := outbox.Config{Pool: appPool(t, db), Concurrency: 1}
			got := drain(t, newDrainer(t, cfg, map[string]outbox.HandlerFunc{"test": handle}))
			if got.Delivered != tt.delivered || len(got.Waiting) != tt.waiting {
				t.Errorf("got %+v, want %d delivered and %d waiting", got, tt.delivered, tt.waiting)
			}
			checkFailures(t, db, 0, "retry_count > 0")
		})
	}
}
