package rabbitmq

import (
	"context"
	"fmt"
	"time"

	amqp "github.com/rabbitmq/amqp091-go"
	"github.com/rs/zerolog"

	"github.com/outbox/outbox/sink"
	"github.com/outbox/outbox/sink/internal/broker"
	"github.com/outbox/outbox/sink/message"
)

// bindInterval is how often the reader renews its binding. Deleting an exchange deletes its
// bindings, and the broker does not tell the consumers of their queues.
const bindInterval = 5 * time.Second

// reader implements [message.Reader] for one queue.
//
// When a connection closes, the broker requeues its unacknowledged messages in their original
// order. A quorum queue counts that as a delivery, and drops a message after too many. So the
// reader keeps its connection open when anything else fails.
type reader struct {
	broker *rabbitSink
	queue  string
	log    zerolog.Logger

	conn     *connection
	boundAt  time.Time          // zero if the reader binds nothing
	messages chan amqp.Delivery // nil while the reader stands by
	lastTag  uint64             // the delivery tag of the last message read
}

func receive(a *sink.Address, configure func(*amqp.Config)) (sink.Source, error) {
	server, err := open(a, "", configure)
	if err != nil {
		return nil, err
	}
	r := &reader{broker: server, queue: a.Group, log: a.Log}
	server.prepare = r.prepare
	return message.NewSource(a, "cloudEvents:", r), nil
}

// Connect replaces the connection, which makes the broker redeliver all unacknowledged messages.
func (r *reader) Connect(context.Context) error {
	r.broker.disconnect()
	c, err := r.broker.connect()
	if err != nil {
		return fmt.Errorf("receive from %s: %w", r.broker.name, err)
	}
	r.conn = c
	return nil
}

// prepare creates the queue if it is missing, binds it, and starts to consume or stands by.
func (r *reader) prepare(c *connection) error {
	if err := r.declare(c); err != nil {
		return err
	}
	// AMQP cannot read a queue's arguments, so the only test for a single active consumer is to
	// declare the queue with all of them.
	for _, args := range []amqp.Table{singleConsumer(), quorumArguments()} {
		if err := c.declareQueue(r.queue, args); err == nil {
			return r.consume(c, false)
		}
	}
	r.messages = nil
	err := r.consumeAlone(c)
	if err == nil && r.messages == nil {
		r.log.Warn().Str("queue", r.queue).Msg("queue_in_use: the inbox stands by until the queue's other consumer stops")
	}
	return err
}

// consumeAlone starts to consume unless the queue has another consumer, because sharing the
// messages would break their order. It asks to be the exclusive consumer. A quorum queue ignores
// that, so it also counts the consumers before and after it joins them.
func (r *reader) consumeAlone(c *connection) error {
	queue, err := c.findQueue(r.queue)
	if queue.Consumers > 0 || ignoreForbidden(err) != nil {
		return err
	}
	err = r.consume(c, true)
	if hasCode(err, amqp.AccessRefused) { // as by a classic queue with a single active consumer
		c.channel, err = openChannel(c.conn)
		if err != nil {
			return err
		}
		err = r.consume(c, false)
	}
	if err != nil {
		return err
	}
	queue, err = c.findQueue(r.queue)
	if queue.Consumers > 1 {
		return fmt.Errorf("another consumer has joined the queue %s at the same moment", r.queue)
	}
	return ignoreForbidden(err)
}

func (r *reader) consume(c *connection, exclusive bool) error {
	if err := c.channel.Qos(2*message.MaxBatch, 0, false); err != nil {
		return err
	}
	deliveries, err := c.channel.Consume(r.queue, "", false, exclusive, false, false, nil)
	if err != nil {
		return err
	}

	// The buffer is as large as the prefetch limit, so the goroutine cannot get stuck on it.
	messages := make(chan amqp.Delivery, 2*message.MaxBatch)
	go func() {
		defer close(messages)
		for d := range deliveries {
			messages <- d
		}
	}()
	r.messages = messages
	return nil
}

// declare creates and binds the queue. A reader that binds nothing needs no exchange.
func (r *reader) declare(c *connection) error {
	binds := r.broker.exchange != "" && broker.Filter(r.broker.key) != ""
	if binds || r.broker.create {
		if err := c.declareExchange(); err != nil {
			return err
		}
	}
	if err := c.declareEventQueue(r.queue, singleConsumer()); err != nil || !binds {
		return err
	}
	return r.bind(c)
}

func (r *reader) bind(c *connection) error {
	r.boundAt = time.Now()
	err := c.withTempChannel(func(ch *amqp.Channel) error {
		return ch.QueueBind(r.queue, broker.Filter(r.broker.key), r.broker.exchange, false, nil)
	})
	if hasCode(err, amqp.AccessRefused) {
		return fmt.Errorf("the user may not bind the queue %s; if it is bound already, add an empty ?key= to the address: %w", r.queue, describeError(err))
	}
	return err
}

// Next adds the prefetched messages to b. It blocks only while b is empty.
func (r *reader) Next(ctx context.Context, b *message.Batch) error {
	if !r.boundAt.IsZero() && time.Since(r.boundAt) > bindInterval {
		if err := r.bind(r.conn); err != nil {
			return fmt.Errorf("receive from %s: %w", r.broker.name, describeError(err))
		}
	}
	if r.messages == nil {
		if err := r.consumeAlone(r.conn); err != nil {
			return fmt.Errorf("receive from %s: %w", r.broker.name, describeError(err))
		}
	}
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
		_ = b.AddMessage(messageOf(&d, r.queue))
		r.lastTag = d.DeliveryTag
	}
	return nil
}

// Confirm acknowledges all messages of the batch.
func (r *reader) Confirm(context.Context) error {
	if err := r.conn.channel.Ack(r.lastTag, true); err != nil {
		return fmt.Errorf("receive from %s: %w", r.broker.name, describeError(err))
	}
	return nil
}

func (r *reader) Close() { r.broker.Close() }
