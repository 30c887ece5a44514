package rabbitmq

import (
	"cmp"
	"context"
	"errors"
	"maps"

	amqp "github.com/rabbitmq/amqp091-go"

	"github.com/outbox/outbox/sink/internal/broker"
)

// refusedQueue gets copies of the messages that are not events. RabbitMQ forgets an acknowledged
// message, while other brokers still have it.
//
// The copies have a connection of their own. A refusal ends a channel, and during a memory or disk
// alarm the broker stops reading from a connection that publishes. Either would cost the reader its
// acknowledgements.
type refusedQueue struct {
	name      string
	publisher *Sink
}

func newRefusedQueue(name string, reading *Sink) *refusedQueue {
	publisher := &Sink{servers: reading.servers, config: reading.config, prepare: func(*line) error { return nil }}
	publisher.open, publisher.cancel = context.WithCancel(context.Background())
	return &refusedQueue{name: name, publisher: publisher}
}

// add copies messages into the queue, and creates that if it is missing.
func (q *refusedQueue) add(ctx context.Context, messages []amqp.Delivery) error {
	return broker.Within(ctx, func() error {
		l, err := q.publisher.connected()
		if err != nil {
			return err
		}
		if reason := l.blocked.Load(); reason != nil {
			return blocked(*reason)
		}
		_, err = l.findQueue(q.name)
		if hasCode(err, amqp.NotFound) {
			err = l.declareQueue(q.name, nil)
		} else {
			err = unlessForbidden(err)
		}
		if err != nil {
			return err
		}
		return q.publish(ctx, l.channel, messages)
	})
}

func (q *refusedQueue) publish(ctx context.Context, c *channel, messages []amqp.Delivery) error {
	var confirmations []*amqp.DeferredConfirmation
	for _, d := range messages {
		confirmation, err := c.PublishWithDeferredConfirmWithContext(ctx, "", q.name, false, false, copyOf(d))
		if err != nil {
			return whyFailed(c, err)
		}
		confirmations = append(confirmations, confirmation)
	}
	for _, confirmation := range confirmations {
		taken, err := confirmation.WaitContext(ctx)
		if !taken {
			return whyFailed(c, cmp.Or(err, errors.New("the broker has refused the copy: is the queue full?")))
		}
	}
	return nil
}

// whyFailed prefers the broker's reason for closing the channel to the error that follows from it.
func whyFailed(c *channel, err error) error {
	if c.IsClosed() {
		return c.whyClosed()
	}
	return err
}

func copyOf(d amqp.Delivery) amqp.Publishing {
	headers := maps.Clone(d.Headers)
	delete(headers, "CC") // it names further queues, which can include the one that is being read
	return amqp.Publishing{
		Headers: headers, ContentType: d.ContentType, ContentEncoding: d.ContentEncoding, DeliveryMode: amqp.Persistent, Priority: d.Priority,
		CorrelationId: d.CorrelationId, ReplyTo: d.ReplyTo, MessageId: d.MessageId, Timestamp: d.Timestamp, Type: d.Type, AppId: d.AppId, Body: d.Body,
	}
}

func (q *refusedQueue) close() { q.publisher.Close() }
