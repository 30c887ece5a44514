package sink

import (
	"context"
	"slices"

	"github.com/outbox/outbox/dispatch"
	"github.com/outbox/outbox/event"
	"github.com/outbox/outbox/sink/cloudevent"
)

// WithoutAggregateKey returns a sink that sends events to s without the attribute aggregatekey. Use
// it if keys are personal data, such as e-mail addresses, that the receiver must not get.
//
// Subscribe the result in place of s. It has the same subscriber name, and handles batches if s
// does. To check or close the sink, use s.
func WithoutAggregateKey(s Sink) Sink {
	handler, ok := s.(dispatch.BatchHandler)
	if !ok {
		return keyless{s}
	}
	return keylessBatches{keyless{s}, handler}
}

// keyless removes the aggregate key from each event. It is used by value, so that two wrappers of
// one sink compare equal and the dispatcher treats them as the same handler.
type keyless struct{ Sink }

func (k keyless) Handle(ctx context.Context, e *event.Event) error {
	return k.Sink.Handle(ctx, cloudevent.WithoutAggregateKey(e))
}

func (k keyless) BackPressure() bool {
	s, ok := k.Sink.(dispatch.BackPressured)
	return ok && s.BackPressure()
}

// keylessBatches is keyless for a sink that also handles batches.
type keylessBatches struct {
	keyless
	batches dispatch.BatchHandler
}

func (k keylessBatches) HandleBatch(ctx context.Context, events []*event.Event) error {
	stripped := make([]*event.Event, len(events))
	for i, e := range events {
		stripped[i] = cloudevent.WithoutAggregateKey(e)
	}
	err := k.batches.HandleBatch(ctx, stripped)
	// The indexes of a BatchError refer to the slice as the sink has left it.
	unchanged := slices.EqualFunc(events, stripped, func(a, b *event.Event) bool { return b != nil && a.ID == b.ID })
	if !unchanged {
		copy(events, stripped)
	}
	return err
}
