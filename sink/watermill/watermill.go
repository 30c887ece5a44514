// Package watermill is a sink for whatever a publisher of watermill reaches.
//
// On a broker with partitions, order needs a partition key. Let the publisher take it from the
// metadata ce_subject, which is the id of the aggregate.
package watermill

import (
	"context"

	wm "github.com/ThreeDotsLabs/watermill/message"

	"github.com/outbox/outbox"
	"github.com/outbox/outbox/event"
	"github.com/outbox/outbox/sink/cloudevent"
	"github.com/outbox/outbox/sink/message"
)

// Config says how [New] publishes.
type Config struct {
	// Publisher is watermill's. Let it wait for the broker: an event counts as published when
	// Publish returns. Some do not by default, such as that for AMQP.
	Publisher wm.Publisher
	// Topic is where events go, with {aggregate_type}, {aggregate_id} or {type}. Defaults to
	// "outbox.event.{aggregate_type}".
	Topic string
	// Source is the CloudEvents source of every event, such as "/billing".
	Source string
	// OmitAggregateKey leaves out the metadata ce_aggregatekey, for keys that are personal data.
	OmitAggregateKey bool
}

// New returns a handler that publishes each event, or what is wrong with the topic. The message's
// UUID is the event's public id.
func New(cfg Config) (outbox.Handler, error) {
	if cfg.Topic == "" {
		cfg.Topic = "outbox.event.{aggregate_type}"
	}
	topic, err := message.ParseTemplate(cfg.Topic)
	if err != nil {
		return nil, err
	}
	form := message.NewForm("ce_", cfg.Source, "binary")
	return handler{func(ctx context.Context, e *event.Event) error {
		if cfg.OmitAggregateKey {
			e = cloudevent.WithoutAggregateKey(e)
		}
		headers, body := form.Render(ctx, e)
		m := wm.NewMessage(e.PublicID.String(), wm.Payload(body))
		for _, h := range headers {
			m.Metadata.Set(h.Name, h.Value)
		}
		m.SetContext(ctx)
		return cfg.Publisher.Publish(topic.For(e), m)
	}}, nil
}

type handler struct{ outbox.HandlerFunc }

// Subscriber makes it a sink: see [outbox.WithReceived].
func (handler) Subscriber() string { return "watermill" }
