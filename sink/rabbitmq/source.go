package rabbitmq

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"time"

	amqp "github.com/rabbitmq/amqp091-go"

	"github.com/outbox/outbox/sink"
	"github.com/outbox/outbox/sink/internal/broker"
	"github.com/outbox/outbox/sink/message"
)

// reader reads a queue. If the connection ends, the broker puts what was not acknowledged back into
// its place.
type reader struct {
	broker *Sink
	queue  string

	line     *line
	messages chan amqp.Delivery
	last     uint64          // the tag of the last message
	skipped  []amqp.Delivery // the messages of the last batch that are no events
}

func receive(a *sink.Address, configure func(*amqp.Config)) (sink.Source, error) {
	server, err := open(a, "", configure)
	if err != nil {
		return nil, err
	}
	r := &reader{broker: server, queue: a.Group}
	server.prepare = r.prepare
	return message.NewSource(a, "cloudEvents:", r), nil
}

// Connect makes a new connection. So the broker gives everything again that was not acknowledged.
func (r *reader) Connect(context.Context) error {
	r.broker.disconnect()
	l, err := r.broker.connected()
	if err != nil {
		return fmt.Errorf("receive from %s: %w", r.broker.name, err)
	}
	r.line = l
	return nil
}

// prepare creates the queue if it is not there, binds it, and begins to consume.
func (r *reader) prepare(l *line) error {
	if err := l.declareExchange(); err != nil {
		return err
	}
	err := l.declareQueue(r.queue, amqp.Table{amqp.SingleActiveConsumerArg: true}) // else replicas share the events
	if key := broker.Filter(r.broker.key); err == nil && key != "" && r.broker.exchange != "" {
		err = l.channel.QueueBind(r.queue, key, r.broker.exchange, false, nil)
	}
	if err == nil {
		err = l.channel.Qos(2*message.MaxBatch, 0, false)
	}
	if err != nil {
		return err
	}
	exclusive := r.queue == catchAllQueue && l.isPlain(r.queue) // a sender has made it
	deliveries, err := l.channel.Consume(r.queue, "", false, exclusive, false, false, nil)
	if exclusive && hasCode(err, amqp.AccessRefused) {
		return fmt.Errorf("this replica stands by until it can read the queue alone: %w", reworded(err))
	}
	if err != nil {
		return err
	}
	messages := make(chan amqp.Delivery, 2*message.MaxBatch) // it never fills, so that this ends
	go func() {
		defer close(messages)
		for d := range deliveries {
			messages <- d
		}
	}()
	r.messages = messages
	return nil
}

// Next returns what the broker has sent.
func (r *reader) Next(ctx context.Context, b *message.Batch) error {
	r.skipped = nil
	idle := time.NewTimer(message.IdleWait)
	defer idle.Stop()
	for !b.Full() {
		var d amqp.Delivery
		var open bool
		select {
		case d, open = <-r.messages:
		default:
			if b.Len() > 0 {
				return nil
			}
			select {
			case d, open = <-r.messages:
			case <-idle.C:
				return nil
			case <-ctx.Done():
				return ctx.Err()
			}
		}
		if !open {
			return fmt.Errorf("receive from %s: the connection was closed, or the queue %s was deleted", r.broker.name, r.queue)
		}
		if err := b.AddMessage(messageOf(&d, r.queue)); err != nil {
			r.skipped = append(r.skipped, d)
		}
		r.last = d.DeliveryTag
	}
	return nil
}

// refused is the queue of messages that are no events. RabbitMQ forgets what is acknowledged, while
// other brokers still have it.
func (r *reader) refused() string { return r.queue + ".refused" }

// copySkipped puts the skipped messages into that queue.
func (r *reader) copySkipped(ctx context.Context) error {
	if len(r.skipped) == 0 {
		return nil
	}
	if err := r.line.declareQueue(r.refused(), nil); err != nil {
		return err
	}
	var confirmations []*amqp.DeferredConfirmation
	for _, d := range r.skipped {
		confirmation, err := r.line.channel.PublishWithDeferredConfirmWithContext(ctx, "", r.refused(), false, false, amqp.Publishing{
			Headers: d.Headers, ContentType: d.ContentType, ContentEncoding: d.ContentEncoding, DeliveryMode: amqp.Persistent, Priority: d.Priority,
			CorrelationId: d.CorrelationId, ReplyTo: d.ReplyTo, MessageId: d.MessageId, Timestamp: d.Timestamp, Type: d.Type, AppId: d.AppId, Body: d.Body,
		})
		if err != nil {
			return err
		}
		confirmations = append(confirmations, confirmation)
	}
	for _, confirmation := range confirmations {
		if taken, err := confirmation.WaitContext(ctx); !taken {
			return cmp.Or(err, errors.New("the broker has refused it"))
		}
	}
	return nil
}

// Confirm acknowledges the last message, and all before it. Skipped messages are copied only now:
// a batch that could not be stored comes again.
func (r *reader) Confirm(ctx context.Context) error {
	if err := r.copySkipped(ctx); err != nil {
		return fmt.Errorf("receive from %s: put a message into the queue %s: %w", r.broker.name, r.refused(), reworded(err))
	}
	if err := r.line.channel.Ack(r.last, true); err != nil {
		return fmt.Errorf("receive from %s: %w", r.broker.name, reworded(err))
	}
	return nil
}

func (r *reader) Close() { r.broker.Close() }
