package brokertest

import (
	"context"
	"testing"

	"github.com/rs/zerolog"

	"github.com/outbox/outbox"
	"github.com/outbox/outbox/dispatch"
	"github.com/outbox/outbox/internal/lab/testrig/expect"
	"github.com/outbox/outbox/internal/lab/testrig/pgtest"
	"github.com/outbox/outbox/sink"
)

// Each sink has no Source, and runs behind a middleware that cannot wrap a batch.
func TestSinkBehindMiddleware(t *testing.T) {
	t.Parallel()
	const passed = 300
	for name, start := range Brokers {
		t.Run(name, func(t *testing.T) {
			t.Parallel()
			db := pgtest.Database(t)
			b := start(t)
			s, err := sink.Parse(b.Address, sink.Options{Schemes: schemes})
			must(t, err)
			t.Cleanup(s.(sink.Closer).Close)
			must(t, s.(sink.Checker).Check(t.Context()))
			_, err = db.Pool.Exec(t.Context(), publish, 1, 2*passed, 100)
			must(t, err)

			var log recordedLog
			w, err := outbox.NewWorker(outbox.Config{DatabaseURL: db.URL, Group: "relay", Log: zerolog.New(&log)})
			must(t, err)
			w.Use(func(next outbox.Handler) outbox.Handler {
				return outbox.HandlerFunc(func(ctx context.Context, e *outbox.Event) error {
					if e.ID > passed {
						return nil
					}
					return next.Handle(ctx, e)
				})
			})
			must(t, w.Subscribe(outbox.AnyType, "events", s))
			pgtest.Run(t, w)
			waitUntil(t, db, 2*passed, "published_at IS NOT NULL")

			messages := b.Read(t)
			checkArrived(t, messages, passed)
			expect.Equal(t, "source", messages[0].Attribute("source"), "/outbox")
			expect.Equal(t, "warnings", log.count("batches_off"), 1)
		})
	}
}

// skipFirst is a service's own handler, which passes a part of its batch to a sink.
type skipFirst struct{ outbox.BatchHandler }

func (h skipFirst) HandleBatch(ctx context.Context, events []*outbox.Event) error {
	return h.BatchHandler.HandleBatch(ctx, events[1:])
}

func TestSinkNamesTheEventsOfAPartialBatch(t *testing.T) {
	t.Parallel()
	b := startRedis(t)
	b.Allow(t, "customer")
	d, err := dispatch.New(dispatch.Config{})
	must(t, err)
	s, err := sink.Parse(b.Address, sink.Options{Schemes: schemes})
	must(t, err)
	t.Cleanup(s.(sink.Closer).Close)
	must(t, d.Subscribe("Paid", "events", skipFirst{s.(outbox.BatchHandler)}))

	var events []*outbox.Event
	for i, aggregateType := range []string{"skipped", "customer", "order"} {
		events = append(events, &outbox.Event{ID: int64(i), Type: "Paid", AggregateType: aggregateType})
	}
	d.DeliverBatch(t.Context(), 0, events, func(o []dispatch.Outcome) {
		kinds := []dispatch.Kind{o[0].Kind, o[1].Kind, o[2].Kind}
		expect.List(t, "outcomes", kinds, []dispatch.Kind{dispatch.Retry, dispatch.Delivered, dispatch.Retry})
		expect.List(t, "without a result", []bool{o[0].OfBatch, o[2].OfBatch}, []bool{true, false})
	})
}
