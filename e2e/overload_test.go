package e2e_test

import (
	"context"
	"errors"
	"flag"
	"fmt"
	"strings"
	"testing"
	"time"

	"github.com/outbox/outbox"
	"github.com/outbox/outbox/dispatch"
	"github.com/outbox/outbox/internal/testrig/pgtest"
)

var overloadEvents = flag.Int("overload.events", 300, "the backlog of TestManySubscribersFailTogether")

// A database that 199 subscribers share is down. Their failures are far more than one statement can
// write. The other subscriber gets all events, and the stop writes every outcome.
func TestManySubscribersFailTogether(t *testing.T) {
	t.Parallel()
	db, events := pgtest.Database(t), *overloadEvents
	db.Exec(t, fmt.Sprintf(`INSERT INTO events.outbox (aggregate_type, aggregate_id, event_type, payload)
		SELECT 'order', gen_random_uuid(), 'Placed', '{}' FROM generate_series(1, %d)`, events))
	var healthy got
	w := startWorker(t, outbox.Config{DatabaseURL: db.URL, Retry: dispatch.Ladder(time.Hour)}, func(w *outbox.Worker) {
		for n := range 199 {
			w.Subscribe(outbox.AnyType, fmt.Sprint("failing-", n), outbox.HandlerFunc(func(context.Context, *outbox.Event) error {
				return errors.New("relation does not exist")
			}))
		}
		w.Subscribe(outbox.AnyType, "healthy", outbox.HandlerFunc(func(_ context.Context, e *outbox.Event) error {
			healthy.take("healthy", e)
			return nil
		}))
	})
	pgtest.Eventually(t, func() error {
		if n, _ := healthy.total("healthy"); n < events {
			return fmt.Errorf("the healthy subscriber has %d of %d events", n, events)
		}
		return nil
	})
	if err := w.stop(); err != nil {
		t.Errorf("the stop is not clean: %v", err)
	}
	if strings.Contains(w.log.String(), "settle_failing") {
		t.Error("a write has failed")
	}
	var marked int
	err := db.Pool.QueryRow(t.Context(), "SELECT sum(bit_count(bits)) FROM events.outbox_mark WHERE subscriber = 'healthy'").Scan(&marked)
	if err != nil || marked != events || healthy.again != 0 {
		t.Errorf("%d of %d events are marked, and %d came twice: %v", marked, events, healthy.again, err)
	}
}
