package e2e_test

import (
	"context"
	"errors"
	"fmt"
	"slices"
	"sync"
	"sync/atomic"
	"testing"
	"time"

	"github.com/google/uuid"

	"github.com/outbox/outbox"
	"github.com/outbox/outbox/dispatch"
	"github.com/outbox/outbox/internal/lab/testrig/pgtest"
)

// batches adapts a function to a batch handler.
type batches func(ctx context.Context, events []*outbox.Event) error

func (h batches) Handle(ctx context.Context, e *outbox.Event) error {
	return h(ctx, []*outbox.Event{e})
}

func (h batches) HandleBatch(ctx context.Context, events []*outbox.Event) error {
	return h(ctx, events)
}

// The simulated broker accepts a batch as fast as a single event. A rejected event does not fail
// the others, and each aggregate keeps its order.
func TestBatches(t *testing.T) {
	t.Parallel()
	const (
		events = 1500
		poison = 700
	)
	for _, aggregates := range []int{1, 300} {
		for _, named := range []bool{true, false} {
			t.Run(fmt.Sprintf("%d aggregates, the failure is named: %t", aggregates, named), func(t *testing.T) {
				t.Parallel()
				db := pgtest.Database(t)
				var g got
				var mu sync.Mutex
				largest := 0
				var spoilt atomic.Int64 // batches that mixed the rejected event with others
				startWorker(t, outbox.Config{DatabaseURL: db.URL, Retry: dispatch.Ladder(time.Millisecond), MaxAttempts: 3}, func(w *outbox.Worker) {
					w.Subscribe("Happened", "broker", batches(func(_ context.Context, list []*outbox.Event) error {
						// The wait for the broker's acknowledgement.
						time.Sleep(time.Millisecond)
						mu.Lock()
						largest = max(largest, len(list))
						mu.Unlock()
						var some outbox.BatchError
						refused := slices.IndexFunc(list, func(e *outbox.Event) bool { return e.ID == poison })
						if refused >= 0 && len(list) > 1 {
							spoilt.Add(1)
						}
						if refused >= 0 && !named {
							return errors.New("something in it is refused")
						}
						stopped := make(map[uuid.UUID]bool)
						for i, e := range list {
							if i == refused {
								some.Fail(i, errors.New("refused"))
								stopped[e.AggregateID] = true
							} else if !stopped[e.AggregateID] {
								g.take("broker", e)
								some.Fail(i, nil)
							}
						}
						return some.Err()
					}))
					w.Subscribe("Happened", "other", outbox.HandlerFunc(func(context.Context, *outbox.Event) error { return nil }))
				})
				if _, err := db.Pool.Exec(t.Context(), insertMany, events, aggregates); err != nil {
					t.Fatal(err)
				}
				g.wait(t, "broker", events-1)
				awaitFailures(t, db, 1, fmt.Sprint("dead AND id = ", poison))
				eventually(t, db.Pool, events-1, isDelivered)
				if g.again > 0 {
					t.Errorf("%d events came again", g.again)
				}
				// An event that is fetched again after a suspected outage may join another
				// batch.
				if n := spoilt.Load(); n > 3 {
					t.Errorf("the refused event was in %d batches, and each cost its aggregate a retry", n)
				}
				if largest < 10 {
					t.Errorf("no batch had more than %d events", largest)
				}
			})
		}
	}
}

func TestBatchesThatAlwaysStopEarly(t *testing.T) {
	t.Parallel()
	const events = 60
	for _, aggregates := range []int{1, 7, events} {
		for _, budget := range []int{1, 20} {
			t.Run(fmt.Sprintf("%d aggregates, %d events a call", aggregates, budget), func(t *testing.T) {
				t.Parallel()
				db := pgtest.Database(t)
				db.Exec(t, insertMany, events, aggregates)
				var mu sync.Mutex
				var sent int
				latest := make(map[uuid.UUID]int64)
				w := newDrainer(t, outbox.Config{DatabaseURL: db.URL, MaxAttempts: 1}, nil)
				w.Subscribe("Happened", "api", batches(func(_ context.Context, list []*outbox.Event) error {
					mu.Lock()
					defer mu.Unlock()
					var results outbox.BatchError
					for i, e := range list[:min(budget, len(list))] {
						if e.ID <= latest[e.AggregateID] {
							t.Errorf("event %d was sent after event %d of its aggregate", e.ID, latest[e.AggregateID])
						}
						latest[e.AggregateID] = e.ID
						sent++
						results.Fail(i, nil)
					}
					return results.Err()
				}))
				drains(t, w, events, 0)
				if sent != events {
					t.Errorf("%d events were sent, want %d", sent, events)
				}
			})
		}
	}
}

func TestNamedTypesShareBatches(t *testing.T) {
	t.Parallel()
	db := pgtest.Database(t)
	publishApart(t, db, 2000, "Placed", "Paid")
	var calls atomic.Int64
	broker := batches(func(context.Context, []*outbox.Event) error { calls.Add(1); return nil })
	startWorker(t, outbox.Config{DatabaseURL: db.URL}, func(w *outbox.Worker) {
		w.Subscribe("Placed", "broker", broker)
		w.Subscribe("Pa*", "broker", broker)
	})
	eventually(t, db.Pool, 2000, isDelivered)
	t.Logf("%d calls", calls.Load())
	if calls.Load() > 200 {
		t.Fail()
	}
}

// At most Config.Concurrency/8 batches are handled concurrently, even with several event types.
func TestBatchesAtOnce(t *testing.T) {
	t.Parallel()
	const events = 200
	db := pgtest.Database(t)
	var calls atomic.Int64
	release := make(chan struct{})
	broker := batches(func(context.Context, []*outbox.Event) error {
		calls.Add(1)
		select {
		case <-release:
		case <-t.Context().Done():
		}
		return nil
	})
	var g got
	startWorker(t, outbox.Config{DatabaseURL: db.URL, Concurrency: 16, HandlerTimeout: never}, func(w *outbox.Worker) {
		w.Subscribe("Placed", "broker", broker)
		w.Subscribe("Paid", "broker", broker)
		w.Subscribe(outbox.AnyType, "witness", outbox.HandlerFunc(func(_ context.Context, e *outbox.Event) error {
			g.take("witness", e)
			return nil
		}))
	})
	for n := 20; n <= events; n += 20 { // each round could start another batch
		publishApart(t, db, 20, "Placed", "Paid")
		g.wait(t, "witness", n)
		reaches(t, &calls, int64(min(n/20, 2)))
	}
	if n := calls.Load(); n != 2 {
		t.Errorf("%d batches at once, want 2", n)
	}
	close(release)
	eventually(t, db.Pool, events, "published_at IS NOT NULL AND NOT EXISTS (SELECT FROM events.outbox_owed)")
}
