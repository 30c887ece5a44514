package deliver

import (
	"context"
	"fmt"
	"testing"

	"github.com/outbox/outbox/dispatch"
	"github.com/outbox/outbox/event"
	"github.com/outbox/outbox/internal/lab/testrig/expect"
	"github.com/outbox/outbox/poller/internal/queue"
)

// takeBatches gives the subscriber a batch handler for the type Paid.
func (w *worker) takeBatches() {
	w.cfg.TakesBatches = func(_ int, eventType string) bool { return eventType == "Paid" }
	w.cfg.DeliverBatch = func(_ context.Context, _ int, events []*event.Event, done func([]dispatch.Outcome)) {
		w.recordCall(events)
		var outcomes []dispatch.Outcome
		for _, e := range events {
			outcomes = append(outcomes, w.handle(e.ID))
		}
		done(outcomes)
	}
}

func TestWhichEventsShareACall(t *testing.T) {
	t.Parallel()
	type changes = []func(*queue.Row)
	for name, tc := range map[string]struct {
		third           changes // of the events 100 to 102
		batches, shared string
	}{
		"new events share it":               {nil, "[100 101 102]", "[100 101 102]"},
		"a retry runs alone":                {changes{retry}, "[100 101] 102", "[100 101] 102"},
		"a suspect runs alone":              {changes{func(r *queue.Row) { r.Suspect = true }}, "[100 101] 102", "[100 101] 102"},
		"another handler's type runs alone": {changes{ofType("Sent")}, "[100 101] 102", "[100 101] 102"},
		"an unwanted event is left out":     {changes{unwanted, owed}, "[100 101]", "[100 101]"},
		"an undecodable event is left out":  {changes{undecodable}, "[100 101]", "[100 101]"},
		"an event of another origin needs its own context": {
			changes{func(r *queue.Row) { r.Origin = new(*r.Origin) }}, "[100 101] [102]", "[100 101] 102",
		},
	} {
		check := func(w *worker, want string) {
			w.run(w.row(100), w.row(101), w.row(102, tc.third...))
			w.expectCalls(want, name)
			expect.Equal(w.t, "outcomes", len(w.outcomes), 3, "each event needs one")
		}
		scenario(t, "batch: "+name, func(_ *testing.T, w *worker) {
			w.takeBatches()
			check(w, tc.batches)
		})
		scenario(t, "transaction: "+name, func(_ *testing.T, w *worker) {
			w.shareTransactions()
			check(w, tc.shared)
		})
	}
}

func TestBatches(t *testing.T) {
	t.Parallel()
	scenario(t, "each event gets its own outcome, up to the first failure of its aggregate", func(t *testing.T, w *worker) {
		w.takeBatches()
		w.failOn(dispatch.Retry, 201, 300)
		w.run(w.row(100), w.row(200), w.row(201), w.row(202), w.row(300), w.row(301))
		w.expectCalls("[100 200 201 202 300 301]", "all events were ready")
		w.expectOutcomes(dispatch.Delivered, 100, 200)
		w.expectOutcomes(dispatch.Retry, 201, 300)
		expect.Equal(t, "reported events", fmt.Sprint(w.reported), "[201 300]", "those have failed")
	})
	scenario(t, "the events after an undecodable one wait for its outcome", func(_ *testing.T, w *worker) {
		w.takeBatches()
		w.run(w.row(100), w.row(101, undecodable), w.row(102), w.row(200))
		w.run() // as the fetch loop does after a settlement
		w.expectCalls("[100 200] [102]", "event 101 ends its run")
		w.expectOutcomes(dispatch.Dead, 101)
		w.expectOutcomes(dispatch.Delivered, 100, 102, 200)
	})
}
