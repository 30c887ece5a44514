package deliver

import (
	"context"
	"sync/atomic"
	"testing"
	"testing/synctest"

	"github.com/google/uuid"
	"github.com/jackc/pgx/v5/pgtype"

	"github.com/outbox/outbox/dispatch"
	"github.com/outbox/outbox/event"
	"github.com/outbox/outbox/poller/internal/queue"
)

const slots = 64

// readyLanes returns a queue with one event for each of 2*slots aggregates.
func readyLanes() *queue.Set {
	ls := queue.New(queue.Limits{Concurrency: slots, LaneCap: 1}, func(queue.Outcome) {})
	for n := range 2 * slots {
		ls.OfferPage([]*queue.Row{{
			ID: int64(n), Aggregate: queue.Aggregate{ID: uuid.UUID{byte(n)}},
			Payload: []byte("{}"), OccurredAt: pgtype.Timestamptz{Valid: true}, Origin: &queue.Origin{HandlerContext: context.Background()},
		}})
	}
	queues := &queue.Set{}
	queues.Add(ls)
	return queues
}

func TestOneStartFillsAllSlots(t *testing.T) {
	t.Parallel()
	synctest.Test(t, func(t *testing.T) {
		queues := readyLanes()
		release := make(chan struct{})
		var started atomic.Int32
		runner := New(Config{
			Queues: func() *queue.Set { return queues }, Owns: func() bool { return true }, WakeLoop: func() {},
			Deliver: func(_ context.Context, _ int, _ *event.Event, done func(dispatch.Outcome)) {
				started.Add(1)
				<-release
				done(dispatch.Outcome{Kind: dispatch.Delivered})
			},
		})
		runner.Start()
		synctest.Wait()
		if started.Load() != slots {
			t.Errorf("%d slow handlers run, want %d", started.Load(), slots)
		}
		close(release)
		runner.Stop()
		if started.Load() != 2*slots {
			t.Errorf("%d events were handled, want %d", started.Load(), 2*slots)
		}
	})
}

func TestStartCallsOneGoroutine(t *testing.T) {
	t.Parallel()
	synctest.Test(t, func(t *testing.T) {
		queues := readyLanes()
		var called atomic.Int32
		runner := New(Config{Queues: func() *queue.Set { return queues }})
		runner.pool = newGoroutinePool(func() { called.Add(1) }) // this job never polls the queue
		runner.Start()
		runner.Start()
		runner.Stop()
		if called.Load() != 1 {
			t.Errorf("%d goroutines were woken, want 1: the first has yet to poll the queues", called.Load())
		}
	})
}
