package rabbitmq

import (
	"cmp"
	"context"
	"errors"
	"maps"

	amqp "github.com/rabbitmq/amqp091-go"

	"github.com/outbox/outbox/sink/internal/broker"
)

// refusedQueue keeps copies of the messages that are not valid CloudEvents. Unlike the other
// brokers, RabbitMQ deletes a message once it is acknowledged.
//
// The copies are published on a separate connection. A rejected publish closes its channel, and
// during a memory or disk alarm the broker stops reading from a connection that publishes. On the
// reader's connection, either would prevent acknowledgements.
type refusedQueue struct {
	name      string
	publisher *rabbitSink
}

func newRefusedQueue(name string, reading *rabbitSink) *refusedQueue {
	publisher := &rabbitSink{
		servers: reading.servers,
		config:  reading.config,
		prepare: func(*connection) error { return nil },
	}
	publisher.lifetime, publisher.cancel = context.WithCancel(context.Background())
	return &refusedQueue{name: name, publisher: publisher}
}

// add copies messages into the queue, which it creates if necessary.
func (q *refusedQueue) add(ctx context.Context, messages []amqp.Delivery) error {
	return broker.Within(ctx, func() error {
		c, err := q.publisher.connect()
		if err != nil {
			return err
		}
		if reason := c.alarm.Load(); reason != nil {
			return alarmError(*reason)
		}
		_, err = c.findQueue(q.name)
		if hasCode(err, amqp.NotFound) {
			err = c.declareQueue(q.name, nil)
		} else {
			err = ignoreForbidden(err)
		}
		if err != nil {
			return err
		}
		return q.publish(ctx, c.channel, messages)
	})
}

func (q *refusedQueue) publish(ctx context.Context, c *channel, messages []amqp.Delivery) error {
	var confirmations []*amqp.DeferredConfirmation
	for _, d := range messages {
		confirmation, err := c.PublishWithDeferredConfirmWithContext(ctx, "", q.name, false, false, copyOf(d))
		if err != nil {
			return publishError(c, err)
		}
		confirmations = append(confirmations, confirmation)
	}
	for _, confirmation := range confirmations {
		acked, err := confirmation.WaitContext(ctx)
		if !acked {
			return publishError(c, cmp.Or(err, errors.New("the broker has refused the copy: is the queue full?")))
		}
	}
	return nil
}

// publishError returns the broker's reason if c has been closed, and err otherwise.
func publishError(c *channel, err error) error {
	if c.IsClosed() {
		return c.closeReason()
	}
	return err
}

func copyOf(d amqp.Delivery) amqp.Publishing {
	headers := maps.Clone(d.Headers)
	delete(headers, "CC") // CC routes to more queues, possibly to the one that is being read
	return amqp.Publishing{
		Headers:         headers,
		ContentType:     d.ContentType,
		ContentEncoding: d.ContentEncoding,
		DeliveryMode:    amqp.Persistent,
		Priority:        d.Priority,
		CorrelationId:   d.CorrelationId,
		ReplyTo:         d.ReplyTo,
		MessageId:       d.MessageId,
		Timestamp:       d.Timestamp,
		Type:            d.Type,
		AppId:           d.AppId,
		Body:            d.Body,
	}
}

func (q *refusedQueue) close() { q.publisher.Close() }
