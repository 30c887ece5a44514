package rabbitmq

import (
	"errors"
	"fmt"

	amqp "github.com/rabbitmq/amqp091-go"
)

// catchAllQueue is the queue of ?create=true.
const catchAllQueue = "outbox"

// prepare makes or checks what a sink needs.
func (l *line) prepare() error {
	s := l.sink
	if s.create && s.dryRun {
		return nil
	}
	if err := l.declareExchange(); err != nil || !s.catchAll {
		return err
	}
	if err := l.declareQueue(catchAllQueue, nil); err != nil {
		return err
	}
	return l.channel.QueueBind(catchAllQueue, "#", s.exchange, false, nil)
}

// declareExchange checks or creates the exchange. One that is there may have any type and
// arguments.
func (l *line) declareExchange() error {
	s := l.sink
	switch {
	case s.exchange == "": // it is always there, and nobody may declare it
		return nil
	case s.create:
		err := l.aside(func(c *amqp.Channel) error {
			return c.ExchangeDeclarePassive(s.exchange, "topic", true, false, false, false, nil)
		})
		if hasCode(err, amqp.NotFound) {
			err = l.channel.ExchangeDeclare(s.exchange, "topic", true, false, false, false, nil)
		}
		return err
	}
	if err := l.channel.ExchangeDeclarePassive(s.exchange, "topic", true, false, false, false, nil); err != nil {
		return fmt.Errorf("exchange %s: %w: create it, for example by rabbitmqadmin declare exchange name=%[1]s type=topic, or add ?create=exchange to the address", s.exchange, reworded(err))
	}
	return nil
}

// declareQueue creates a queue that is not there. One that is may have any type and arguments.
func (l *line) declareQueue(name string, args amqp.Table) error {
	err := l.aside(func(c *amqp.Channel) error {
		_, err := c.QueueDeclarePassive(name, true, false, false, false, nil)
		return err
	})
	if hasCode(err, amqp.NotFound) {
		_, err = l.channel.QueueDeclare(name, true, false, false, false, args)
	}
	return err
}

// isPlain reports whether a queue has no arguments, so that its consumers take turns.
func (l *line) isPlain(queue string) bool {
	return l.aside(func(c *amqp.Channel) error {
		_, err := c.QueueDeclare(queue, true, false, false, false, nil)
		return err
	}) == nil
}

// aside declares on a channel of its own, since a refusal ends the channel.
func (l *line) aside(declare func(*amqp.Channel) error) error {
	c, err := l.conn.Channel()
	if err == nil {
		err = declare(c)
		_ = c.Close()
	}
	return err
}

func hasCode(err error, code int) bool {
	refused, ok := errors.AsType[*amqp.Error](err)
	return ok && refused.Code == code
}
