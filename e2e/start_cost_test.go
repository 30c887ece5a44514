package e2e_test

import (
	"fmt"
	"strings"
	"sync/atomic"
	"testing"

	"github.com/jackc/pgx/v5/pgxpool"

	"github.com/outbox/outbox"
	"github.com/outbox/outbox/internal/testrig/pgtest"
)

// With -v, the test prints the round trips from the start to the first event. Timers add a few, so
// it asserts only that no statement is repeated for each subscriber.
func TestStartRepeatsNoStatementPerSubscriber(t *testing.T) {
	t.Parallel()
	const most = 200
	for _, subscribers := range []int{1, 20, most} {
		db := pgtest.Database(t)
		for _, start := range []string{"first start", "restart"} {
			var roundTrips atomic.Int64
			var statements statementCounter
			statements.reset()
			pool := poolOf(t, db.URL, 4, countRequests(&roundTrips), func(cfg *pgxpool.Config) { cfg.ConnConfig.Tracer = &statements })
			backlog(t, db, fmt.Sprint("Type", subscribers-1), 1)
			events, handler := collect()
			w := startWorker(t, outbox.Config{Pool: pool}, func(w *outbox.Worker) {
				for i := range subscribers {
					if err := w.Subscribe(fmt.Sprint("Type", i), fmt.Sprint("view", i), handler); err != nil {
						t.Fatal(err)
					}
				}
			})
			receive(t, events)
			t.Logf("%s with %d subscribers: %d round trips", start, subscribers, roundTrips.Load())
			w.stop()

			for name, n := range statements.snapshot() {
				isPoll := strings.HasPrefix(name, "FetchNew")
				if n >= most/2 && !isPoll {
					t.Errorf("a %s and a stop with %d subscribers ran %s %d times, want it shared by all", start, subscribers, name, n)
				}
			}
		}
	}
}
