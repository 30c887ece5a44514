package rabbitmq

import (
	"errors"
	"fmt"
	"math"

	amqp "github.com/rabbitmq/amqp091-go"
)

// catchAllQueue is the queue that ?create=true creates and binds to all routing keys.
const catchAllQueue = "outbox"

// singleConsumer returns the queue arguments that allow only one active consumer at a time, which
// keeps messages in order.
func singleConsumer() amqp.Table { return amqp.Table{amqp.SingleActiveConsumerArg: true} }

// quorumArguments returns the arguments with which Outbox creates a quorum queue.
func quorumArguments() amqp.Table {
	// The value -1 (unlimited) would work only on RabbitMQ 4.
	return amqp.Table{amqp.SingleActiveConsumerArg: true, "x-delivery-limit": int32(math.MaxInt32)}
}

// prepare checks or creates the exchange and the catch-all queue on a sink's new connection.
func (c *connection) prepare() error {
	s := c.sink
	if s.create && s.dryRun {
		return nil
	}
	if err := c.declareExchange(); err != nil || !s.catchAll {
		return err
	}
	// A classic queue gets no arguments, because other programs declare it without any. Inboxes
	// read it as exclusive consumers.
	if err := c.declareEventQueue(catchAllQueue, nil); err != nil {
		return err
	}
	return c.channel.QueueBind(catchAllQueue, "#", s.exchange, false, nil)
}

// declareExchange checks that the exchange exists, and creates it if the option create is set. An
// existing exchange may have any type and arguments.
func (c *connection) declareExchange() error {
	s := c.sink
	if s.exchange == "" { // the default exchange always exists, and cannot be declared
		return nil
	}
	err := c.findExchange()
	switch {
	case !hasCode(err, amqp.NotFound):
		return ignoreForbidden(err)
	case s.create:
		return c.channel.ExchangeDeclare(s.exchange, "topic", true, false, false, false, nil)
	}
	return fmt.Errorf("exchange %s: %w: create it as a durable topic exchange, or add ?create=exchange to the address", s.exchange, describeError(err))
}

// declareEventQueue creates a queue for events if it is missing. An existing queue may have any
// type and arguments.
//
// The virtual host determines the type of a new queue, and AMQP cannot query it. So the first
// attempt uses the arguments for a quorum queue, and the second uses those in the parameter
// classic. A quorum queue needs its own arguments because it ignores exclusive consumers, and
// because RabbitMQ 4 by default drops its messages after 20 redeliveries.
func (c *connection) declareEventQueue(name string, classic amqp.Table) error {
	_, err := c.findQueue(name)
	if !hasCode(err, amqp.NotFound) {
		return ignoreForbidden(err)
	}
	err = c.declareQueue(name, quorumArguments())
	if hasCode(err, amqp.PreconditionFailed) {
		return c.declareQueue(name, classic)
	}
	return err
}

// declareQueue creates a durable queue. It fails if the queue exists with different arguments.
func (c *connection) declareQueue(name string, args amqp.Table) error {
	return c.withTempChannel(func(ch *amqp.Channel) error {
		_, err := ch.QueueDeclare(name, true, false, false, false, args)
		return err
	})
}

// findExchange returns an error with the code [amqp.NotFound] if the exchange is missing.
func (c *connection) findExchange() error {
	return c.withTempChannel(func(ch *amqp.Channel) error {
		return ch.ExchangeDeclarePassive(c.sink.exchange, "topic", true, false, false, false, nil)
	})
}

// findQueue returns a queue's counts, or an error with the code [amqp.NotFound].
func (c *connection) findQueue(name string) (queue amqp.Queue, err error) {
	err = c.withTempChannel(func(ch *amqp.Channel) (err error) {
		queue, err = ch.QueueDeclarePassive(name, true, false, false, false, nil)
		return err
	})
	return queue, err
}

// ignoreForbidden returns nil if err means that the user may not look up a queue or an exchange.
// RabbitMQ 4.2.6 and 4.3.0 require the configure permission for that. If the object is missing,
// publishing or consuming fails later.
func ignoreForbidden(err error) error {
	if hasCode(err, amqp.AccessRefused) {
		return nil
	}
	return err
}

// withTempChannel runs work on a new channel, because the broker closes the channel of a command
// that it rejects.
func (c *connection) withTempChannel(work func(*amqp.Channel) error) error {
	ch, err := c.conn.Channel()
	if err == nil {
		err = work(ch)
		_ = ch.Close()
	}
	return err
}

func hasCode(err error, code int) bool {
	amqpErr, ok := errors.AsType[*amqp.Error](err)
	return ok && amqpErr.Code == code
}
