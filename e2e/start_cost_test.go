package e2e_test

import (
	"errors"
	"fmt"
	"strings"
	"sync/atomic"
	"testing"

	"github.com/jackc/pgx/v5/pgxpool"

	"github.com/outbox/outbox"
	"github.com/outbox/outbox/internal/lab/testrig/pgtest"
	"github.com/outbox/outbox/internal/lab/testrig/traffic"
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

// With -v, the test prints the traffic of each statement. A slow run adds periodic statements, so
// a measurement is repeated if it exceeds its budget.
func TestTrafficOfAStart(t *testing.T) {
	withoutPooler(t, "its budgets are for one address")
	t.Parallel()
	db := pgtest.Database(t)
	address, meter := db.At(db.LikeNeon(t)).Metered(t)
	cfg := outbox.Config{DatabaseURL: address, Group: "billing"}
	_, handler := collect()
	subscribe := func(w *outbox.Worker) {
		for i := range 20 {
			w.Subscribe(fmt.Sprint("Type", i), fmt.Sprint("view", i), handler)
		}
	}
	drain := func() traffic.Reading {
		w, err := outbox.NewWorker(cfg)
		if err != nil {
			t.Fatal(err)
		}
		subscribe(w)
		meter.Reset()
		_, err = w.Drain(t.Context())
		if err != nil {
			t.Fatal(err)
		}
		return meter.Read()
	}
	backlog(t, db, "Type0", 1)
	drain() // This registers the subscribers, and gives them checkpoints to verify.
	backlog(t, db, "Type0", 1)
	t.Logf("a drain of one event:\n%s", drain())

	pgtest.Eventually(t, func() error {
		const mostTrips = 70
		const mostBytes = 30_000
		reading := drain()
		t.Logf("an empty drain:\n%s", reading)
		got := reading.Total()
		if got.RoundTrips > mostTrips || got.Bytes > mostBytes {
			return fmt.Errorf("an empty drain cost %+v, want at most %d round trips and %d bytes", got, mostTrips, mostBytes)
		}
		return nil
	})

	pgtest.Eventually(t, func() error {
		const mostTrips = 110
		meter.Reset()
		w := startWorker(t, cfg, subscribe)
		defer w.stop()
		awaitLog(t, w, "listener healthy")
		t.Logf("ready and listening after %d round trips", meter.Read().Total().RoundTrips)
		pgtest.Eventually(t, func() error {
			if meter.Read().Statements["CloseGate"].Runs == 0 {
				return errors.New("the gate is open, want an idle worker to close it")
			}
			return nil
		})
		reading := meter.Read()
		t.Logf("a start, until the gate closes:\n%s", reading)
		polls := reading.Statements["FetchNew"].Runs // A timer repeats them meanwhile.
		if got := reading.Total().RoundTrips - polls; got > mostTrips {
			return fmt.Errorf("a start took %d round trips besides its polls, want at most %d", got, mostTrips)
		}
		return nil
	})
}
