package rabbitmq

import (
	"context"
	"errors"
	"fmt"
	"strings"

	amqp "github.com/rabbitmq/amqp091-go"

	"github.com/outbox/outbox/sink/internal/broker"
)

// Check verifies that the broker responds, accepts the credentials, and has the exchange or the
// queue that the address names. AMQP reveals permissions and bindings only to a client that
// publishes.
func (s *rabbitSink) Check(ctx context.Context) error {
	s.SetUnchecked(nil)
	if err := s.checkOptions(); err != nil {
		return fmt.Errorf("%s: %w", s, err)
	}
	err := broker.Within(ctx, func() error {
		c, err := s.connect()
		if err != nil {
			return err
		}
		check := c.checkExchange
		if s.exchange == "" {
			check = c.checkQueue
		}
		unchecked, err := check()
		s.SetUnchecked(unchecked)
		return err
	})
	if err != nil {
		return fmt.Errorf("connect to %s: %w", s.name, describeError(err))
	}
	return nil
}

// checkOptions returns an error if the options would make every delivery fail.
func (s *rabbitSink) checkOptions() error {
	shortestKey := s.key.Pattern("_")
	switch {
	case s.maxBytes == 0:
		return errors.New("option max-bytes is 0, so events would become dead letters: leave it out")
	case s.exchange == "" && shortestKey == "":
		return errors.New("the options exchange and key are both empty: name an exchange, or a queue by the option key")
	case len(shortestKey) > maxShortString:
		return fmt.Errorf("option key is longer than the %d bytes that AMQP allows", maxShortString)
	}
	return nil
}

// checkExchange checks a named exchange, and returns the conditions that it cannot check.
func (c *connection) checkExchange() (unchecked []string, _ error) {
	s := c.sink
	err := c.findExchange()
	missing := hasCode(err, amqp.NotFound)
	switch {
	case missing && s.create && strings.HasPrefix(s.exchange, "amq."):
		return nil, fmt.Errorf("the exchange %s cannot be created: RabbitMQ reserves names that begin with amq", s.exchange)
	case missing && s.create && s.dryRun:
		unchecked = append(unchecked, "whether the user may create the exchange "+s.exchange)
	case hasCode(err, amqp.AccessRefused):
		unchecked = append(unchecked, "whether the exchange "+s.exchange+" exists")
	case err != nil:
		return nil, err
	}
	if !s.catchAll {
		unchecked = append(unchecked, "whether a queue is bound to the exchange "+s.exchange)
	} else if s.dryRun {
		unchecked = append(unchecked, "whether the user may create and bind the queue "+catchAllQueue)
	}
	return append(unchecked, "whether the user may publish to the exchange "+s.exchange), nil
}

// checkQueue is like [connection.checkExchange] for the default exchange, where the routing key
// names a queue.
func (c *connection) checkQueue() (unchecked []string, _ error) {
	const mayPublish = "whether the user may publish to the default exchange"
	key := c.sink.key
	name := key.Pattern("*")
	if !broker.IsFixed(key) {
		return []string{"whether the queues " + name + " exist", mayPublish}, nil
	}
	_, err := c.findQueue(name)
	switch {
	case hasCode(err, amqp.NotFound):
		return nil, fmt.Errorf("no queue is called %s: create it", name)
	case hasCode(err, amqp.AccessRefused), hasCode(err, amqp.ResourceLocked):
		return []string{"whether the queue " + name + " exists", mayPublish}, nil
	case err != nil:
		return nil, err
	}
	return []string{mayPublish}, nil
}
