package rabbitmq

import (
	"errors"
	"fmt"
	"maps"
	"math"

	amqp "github.com/rabbitmq/amqp091-go"
)

// catchAllQueue is the queue of ?create=true.
const catchAllQueue = "outbox"

// singleConsumer returns the arguments of a queue whose consumers do not share the messages.
func singleConsumer() amqp.Table { return amqp.Table{amqp.SingleActiveConsumerArg: true} }

// prepare makes or checks what a sink needs.
func (l *line) prepare() error {
	s := l.sink
	if s.create && s.dryRun {
		return nil
	}
	if err := l.declareExchange(); err != nil || !s.catchAll {
		return err
	}
	// A classic queue gets no arguments, because other programs declare it without any. Inboxes
	// read it as exclusive consumers.
	if err := l.declareEventQueue(catchAllQueue, nil); err != nil {
		return err
	}
	return l.channel.QueueBind(catchAllQueue, "#", s.exchange, false, nil)
}

// declareExchange checks or creates the exchange. One that is there may have any type and
// arguments.
func (l *line) declareExchange() error {
	s := l.sink
	if s.exchange == "" { // it is always there, and nobody may declare it
		return nil
	}
	err := l.findExchange()
	switch {
	case !hasCode(err, amqp.NotFound):
		return unlessForbidden(err)
	case s.create:
		return l.channel.ExchangeDeclare(s.exchange, "topic", true, false, false, false, nil)
	}
	return fmt.Errorf("exchange %s: %w: create it, for example by rabbitmqadmin declare exchange name=%[1]s type=topic, or add ?create=exchange to the address", s.exchange, reworded(err))
}

// declareEventQueue creates a missing queue of events. One that is there may have any type and
// arguments.
//
// The virtual host decides the type of a new queue, and AMQP does not tell it. So the first attempt
// has the arguments for a quorum queue, and the second those in classic. A quorum queue ignores
// exclusive consumers, and by default RabbitMQ 4 drops a message from it after 20 redeliveries.
func (l *line) declareEventQueue(name string, classic amqp.Table) error {
	_, err := l.findQueue(name)
	if !hasCode(err, amqp.NotFound) {
		return unlessForbidden(err)
	}
	quorum := amqp.Table{"x-delivery-limit": int32(math.MaxInt32)} // only RabbitMQ 4 knows -1
	maps.Copy(quorum, singleConsumer())
	err = l.declareQueue(name, quorum)
	if hasCode(err, amqp.PreconditionFailed) {
		return l.declareQueue(name, classic)
	}
	return err
}

// declareQueue creates a durable queue. It fails if the queue is there with other arguments.
func (l *line) declareQueue(name string, args amqp.Table) error {
	return l.aside(func(c *amqp.Channel) error {
		_, err := c.QueueDeclare(name, true, false, false, false, args)
		return err
	})
}

// findExchange returns an error with the code [amqp.NotFound] if the exchange is missing.
func (l *line) findExchange() error {
	return l.aside(func(c *amqp.Channel) error {
		return c.ExchangeDeclarePassive(l.sink.exchange, "topic", true, false, false, false, nil)
	})
}

// findQueue returns a queue's counts, or an error with the code [amqp.NotFound].
func (l *line) findQueue(name string) (queue amqp.Queue, err error) {
	err = l.aside(func(c *amqp.Channel) (err error) {
		queue, err = c.QueueDeclarePassive(name, true, false, false, false, nil)
		return err
	})
	return queue, err
}

// unlessForbidden drops the error of a lookup that the user may not make. RabbitMQ 4.2.6 and 4.3.0
// want the permission to configure for it. Publishing or consuming shows what is missing.
func unlessForbidden(err error) error {
	if hasCode(err, amqp.AccessRefused) {
		return nil
	}
	return err
}

// aside works on a channel of its own, since a refusal ends the channel.
func (l *line) aside(work func(*amqp.Channel) error) error {
	c, err := l.conn.Channel()
	if err == nil {
		err = work(c)
		_ = c.Close()
	}
	return err
}

func hasCode(err error, code int) bool {
	refused, ok := errors.AsType[*amqp.Error](err)
	return ok && refused.Code == code
}
