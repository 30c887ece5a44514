package rabbitmq

import (
	"context"
	"fmt"
	"time"

	amqp "github.com/rabbitmq/amqp091-go"
	"github.com/rs/zerolog"

	"github.com/outbox/outbox/internal/lib/repeats"
	"github.com/outbox/outbox/sink"
	"github.com/outbox/outbox/sink/internal/broker"
	"github.com/outbox/outbox/sink/message"
)

// reader reads a queue. If the connection ends, the broker puts what was not acknowledged back into
// its place. A quorum queue counts that as a delivery, and drops a message after too many. So the
// reader keeps its connection whatever else fails.
type reader struct {
	broker  *Sink
	queue   string
	refused *refusedQueue
	log     zerolog.Logger
	logged  repeats.Log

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
	r := &reader{broker: server, queue: a.Group, refused: newRefusedQueue(a.Group+".refused", server), log: a.Log}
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
	if err := r.declare(l); err != nil {
		return err
	}
	if err := l.channel.Qos(2*message.MaxBatch, 0, false); err != nil {
		return err
	}
	exclusive := r.queue == catchAllQueue && l.declareQueue(r.queue, nil) == nil // a sender has made it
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
	r.warnOfSharing(l)
	return nil
}

// declare creates and binds the queue. A reader that binds nothing needs no exchange.
func (r *reader) declare(l *line) error {
	exchange := r.broker.exchange
	key := broker.Filter(r.broker.key)
	binds := exchange != "" && key != ""
	if binds || r.broker.create {
		if err := l.declareExchange(); err != nil {
			return err
		}
	}
	if err := l.declareEventQueue(r.queue, singleConsumer()); err != nil || !binds {
		return err
	}
	err := l.channel.QueueBind(r.queue, key, exchange, false, nil)
	if hasCode(err, amqp.AccessRefused) {
		return fmt.Errorf("the user may not bind the queue %s; if it is bound already, add an empty ?key= to the address: %w", r.queue, reworded(err))
	}
	return err
}

// warnOfSharing logs if the queue has another consumer that may get a part of the events.
//
// A quorum queue does not count the consumers that stand by, but a classic one does. AMQP cannot
// read a queue's arguments: only a declaration with exactly the same ones confirms them.
func (r *reader) warnOfSharing(l *line) {
	queue, err := l.findQueue(r.queue)
	if err != nil || queue.Consumers < 2 {
		return
	}
	if err := l.declareQueue(r.queue, singleConsumer()); err == nil {
		return
	}
	r.log.Warn().Str("queue", r.queue).Int("consumers", queue.Consumers).
		Msg("order_at_risk: several consumers keep the order only if the queue has x-single-active-consumer, which the inbox could not confirm")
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

// Confirm acknowledges the last message, and all before it. Skipped messages are copied only now:
// a batch that could not be stored comes again. A failed copy does not stop the acknowledgement.
func (r *reader) Confirm(ctx context.Context) error {
	r.copySkipped(ctx)
	if err := r.line.channel.Ack(r.last, true); err != nil {
		return fmt.Errorf("receive from %s: %w", r.broker.name, reworded(err))
	}
	return nil
}

func (r *reader) copySkipped(ctx context.Context) {
	if len(r.skipped) == 0 {
		return
	}
	err := r.refused.add(ctx, r.skipped)
	if err != nil && !r.logged.Lately(r.refused.name, time.Now()) {
		r.log.Warn().Str("queue", r.refused.name).Err(reworded(err)).
			Msg("refused_not_copied: messages that are not events are acknowledged without a copy in the broker")
	}
}

func (r *reader) Close() {
	r.broker.Close()
	r.refused.close()
}
