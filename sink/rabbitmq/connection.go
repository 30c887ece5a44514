package rabbitmq

import (
	"context"
	"fmt"
	"net"
	"strings"
	"sync"
	"sync/atomic"
	"time"

	amqp "github.com/rabbitmq/amqp091-go"

	"github.com/outbox/outbox/dispatch"
)

// connection is an AMQP connection with the channels on which the sink publishes.
type connection struct {
	sink    *rabbitSink
	conn    *amqp.Connection
	channel *channel // shared by all deliveries
	// alarm is the reason why the broker blocks publishers, such as low memory, or nil.
	alarm atomic.Pointer[string]

	trials trials
	// trialMu guards trialChannel, which carries one message at a time. See [trials].
	trialMu      sync.Mutex
	trialChannel *channel
}

func (s *rabbitSink) dial(server string) (*connection, error) {
	// The client takes no context. Closing the socket is the only way to interrupt it while it logs
	// in and declares.
	config := s.config()
	dialSocket := config.Dial
	if dialSocket == nil {
		dialSocket = amqp.DefaultDial(dialTimeout)
	}
	unwatch := func() bool { return false }
	defer func() { unwatch() }()
	config.Dial = func(network, address string) (net.Conn, error) {
		socket, err := dialSocket(network, address)
		if err == nil {
			unwatch = context.AfterFunc(s.lifetime, func() { _ = socket.Close() })
		}
		return socket, err
	}

	conn, err := amqp.DialConfig(server, config)
	if err != nil {
		return nil, describeError(err)
	}
	c := &connection{sink: s, conn: conn}
	if !s.hasLowSizeLimit.Load() {
		c.trials.largest = assumedSafeSize
	}
	go c.watchAlarms(conn.NotifyBlocked(make(chan amqp.Blocking)))
	c.channel, err = openChannel(conn)
	if err == nil {
		err = s.prepare(c)
	}
	if err != nil {
		c.close()
		return nil, describeError(err)
	}
	return c, nil
}

// watchAlarms records whether the broker blocks publishers. It must read changes until the
// connection closes, or the client would block on that channel and then panic.
func (c *connection) watchAlarms(changes <-chan amqp.Blocking) {
	for b := range changes {
		if b.Active {
			c.alarm.Store(&b.Reason)
		} else {
			c.alarm.Store(nil)
		}
	}
}

// publishTrial publishes m alone on the trial channel, and waits for the result. See [trials].
func (c *connection) publishTrial(m *outgoing) error {
	c.trialMu.Lock()
	defer c.trialMu.Unlock()
	if err := c.trials.backoffError(m.key); err != nil {
		return err
	}
	if c.channel.IsClosed() { // earlier messages may be lost
		return c.classifyClose(c.channel, m)
	}
	if c.trialChannel == nil || c.trialChannel.IsClosed() {
		watchdog := time.AfterFunc(responseTimeout, c.close)
		opened, err := openChannel(c.conn)
		watchdog.Stop()
		if err != nil {
			return c.unavailable(err)
		}
		c.trialChannel = opened
	}
	wait := c.send(c.trialChannel, m)
	return wait()
}

// send publishes a message, and returns a function that waits for the confirmation.
func (c *connection) send(ch *channel, m *outgoing) (wait func() error) {
	if reason := c.alarm.Load(); reason != nil {
		return resolved(c.sink.unavailable(alarmError(*reason)))
	}
	deadline := time.Now().Add(responseTimeout)
	confirmation, err := ch.PublishWithDeferredConfirm(c.sink.exchange, m.key, true, false, m.Publishing)
	switch {
	case err == nil:
		return func() error { return c.awaitConfirmation(ch, m, confirmation, deadline) }
	case ch.IsClosed():
		return resolved(c.classifyClose(ch, m))
	}
	return resolved(c.unavailable(err))
}

// awaitConfirmation returns nil if the broker confirms m by the deadline and has routed it to a
// queue.
func (c *connection) awaitConfirmation(ch *channel, m *outgoing, confirmation *amqp.DeferredConfirmation, deadline time.Time) error {
	s := c.sink
	select {
	case <-confirmation.Done():
	case <-time.After(time.Until(deadline)):
		if !confirmation.Acked() {
			defer c.close() // the connection is unresponsive
			return c.unavailable(fmt.Errorf("no confirmation within %s", responseTimeout))
		}
	}
	if !confirmation.Acked() {
		if ch.IsClosed() || c.conn.IsClosed() {
			return c.classifyClose(ch, m)
		}
		err := fmt.Errorf("publish to %s: the broker has refused the message (basic.nack): is a queue full?", s.name)
		return c.trials.recordRejection(m.key, maxKeyBackoff, dispatch.Blocked(err))
	}

	s.Confirmed()
	if ch != c.channel {
		c.trials.recordSuccess(m)
	}
	reason, known := ch.returnReason(m.MessageId)
	switch {
	case !known:
		return c.unavailable(ch.closeReason())
	case reason == "":
		return nil
	case s.exchange == "":
		return dispatch.Blocked(fmt.Errorf("publish to %s: no queue is called %s (%s): create it", s.name, m.key, reason))
	default:
		return dispatch.Blocked(fmt.Errorf("publish to %s: no queue gets messages with the key %s (%s): bind one to the exchange %s", s.name, m.key, reason, s.exchange))
	}
}

// classifyClose returns the error for m after ch was closed without confirming it. The error tells
// the worker whether the event, its routing key or the broker is the cause.
func (c *connection) classifyClose(ch *channel, m *outgoing) error {
	reason := ch.closeReason()
	tooLarge := hasCode(reason, amqp.PreconditionFailed) && strings.Contains(reason.Error(), "message size")
	forbiddenKey := hasCode(reason, amqp.AccessRefused) && strings.Contains(reason.Error(), "access to topic")
	err := fmt.Errorf("publish to %s: %w", c.sink.name, describeError(reason))
	switch {
	case !tooLarge && !forbiddenKey:
		defer c.close() // the next connection declares the exchange again
		return c.unavailable(reason)
	case ch == c.channel:
		// Any message on the shared channel can be the cause. The trials of the next
		// connection will identify it.
		c.sink.hasLowSizeLimit.CompareAndSwap(false, tooLarge)
		return dispatch.RetryAfter(minKeyBackoff, dispatch.Blocked(err))
	case tooLarge:
		return dispatch.Undeliverable(err)
	}
	return c.trials.recordRejection(m.key, minKeyBackoff, dispatch.Blocked(err))
}

// unavailable classifies err as an outage of the broker. During a resource alarm it reports the
// alarm instead, which is the root cause.
func (c *connection) unavailable(err error) error {
	if reason := c.alarm.Load(); reason != nil {
		err = alarmError(*reason)
	}
	return c.sink.unavailable(err)
}

func alarmError(reason string) error {
	return fmt.Errorf("the broker takes no messages now (%s): free its disk or memory", reason)
}

func (c *connection) close() { _ = c.conn.CloseDeadline(time.Now().Add(time.Second)) }
