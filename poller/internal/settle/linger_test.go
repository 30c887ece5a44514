package settle

import (
	"context"
	"testing"
	"testing/synctest"
	"time"

	"github.com/google/uuid"
	"github.com/rs/zerolog"

	"github.com/outbox/outbox/dispatch"
	"github.com/outbox/outbox/poller/internal/queue"
)

// TestHandlersDoNotWaitForTheLinger runs a transactional handler of 0.5 ms in simulated time. Its
// limit is that of a worker with 200 subscribers.
func TestHandlersDoNotWaitForTheLinger(t *testing.T) {
	t.Parallel()
	synctest.Test(t, func(t *testing.T) {
		const events = 2000
		const call = 500 * time.Microsecond
		var lanes *queue.Lanes
		write := func(_ context.Context, batch []queue.Outcome) (done []queue.Settlement, _ error) {
			for _, o := range batch {
				done = append(done, queue.Settlement{Outcome: o, Applied: true})
			}
			return done, nil
		}
		settled := func(list []queue.Settlement) { lanes.ApplySettlements(list) }
		s := New(write, settled, Batch{Outcomes: 500, Bytes: 1 << 20}, zerolog.Nop())
		lanes = queue.New(queue.Limits{Concurrency: 1, LaneCap: events, Unsettled: 20, Now: time.Now}, s.Add)
		go s.Run(t.Context(), nil)
		for id := range int64(events) {
			lanes.OfferPage([]*queue.Row{{ID: id, Aggregate: queue.Aggregate{ID: uuid.UUID{byte(id)}}, Payload: []byte("{}")}})
		}

		began := time.Now()
		for handled := 0; handled < events; {
			if r := lanes.Next(); r != nil {
				lanes.End(queue.Outcome{Row: r, Result: &dispatch.Outcome{Kind: dispatch.Delivered, Receipt: true}}, nil)
				handled++
			}
			time.Sleep(call)
		}
		if took := time.Since(began); took > events*call {
			t.Errorf("%d events took %s, want %s: receipts must not stop handlers", events, took, events*call)
		}
	})
}
