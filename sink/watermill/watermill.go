// Package watermill is a sink that sends events through any Watermill publisher.
//
// A partitioned broker keeps an aggregate's events in order only if they share a partition key.
// Configure the publisher to use the metadata ce_subject, which is the aggregate id.
//
// The publisher's errors count as [dispatch.PerhapsUnavailable], unless they have another scope.
package watermill

import (
	"cmp"
	"context"

	wm "github.com/ThreeDotsLabs/watermill/message"

	"github.com/outbox/outbox"
	"github.com/outbox/outbox/dispatch"
	"github.com/outbox/outbox/event"
	"github.com/outbox/outbox/sink/cloudevent"
	"github.com/outbox/outbox/sink/message"
)

// Config configures the handler that [New] returns.
type Config struct {
	// Publisher sends the messages. Configure it to wait for the broker's acknowledgement, because
	// an event counts as delivered when Publish returns nil. Some publishers, such as the one for
	// AMQP, do not wait by default.
	Publisher wm.Publisher
	// Topic is the destination of events. It can contain the placeholders {aggregate_type},
	// {aggregate_id} and {type}. With {type}, an aggregate's events lose their order. Defaults to
	// "outbox.event.{aggregate_type}".
	Topic string
	// Source is the CloudEvents source of every event, such as "/billing". Defaults to "/outbox".
	Source string
	// OmitAggregateKey leaves out the metadata ce_aggregatekey, for keys that are personal data.
	OmitAggregateKey bool
}

// New returns a handler that publishes each event, or an error if cfg.Topic is invalid. The UUID of
// a message is the event's public id.
func New(cfg Config) (outbox.Handler, error) {
	topic, err := message.ParseTemplate(cmp.Or(cfg.Topic, "outbox.event.{aggregate_type}"))
	if err != nil {
		return nil, err
	}
	form := message.NewForm("ce_", cfg.Source, "binary")
	return handler{func(ctx context.Context, e *event.Event) error {
		if cfg.OmitAggregateKey {
			e = cloudevent.WithoutAggregateKey(e)
		}
		if err := form.Check(e); err != nil {
			return err
		}
		headers, body := form.Render(ctx, e)
		m := wm.NewMessage(e.PublicID.String(), wm.Payload(body))
		for _, h := range headers {
			m.Metadata.Set(h.Name, h.Value)
		}
		m.SetContext(ctx)
		err := cfg.Publisher.Publish(topic.For(e), m)
		if err != nil && dispatch.ScopeOf(err) == dispatch.ScopeEvent {
			return dispatch.PerhapsUnavailable(err)
		}
		return err
	}}, nil
}

type handler struct{ outbox.HandlerFunc }

// Subscriber identifies the handler as a sink to the worker: see [outbox.WithReceived].
func (handler) Subscriber() string { return "watermill" }
