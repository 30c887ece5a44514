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

// line is one connection with its channels.
type line struct {
	sink    *Sink
	conn    *amqp.Connection
	channel *channel               // shared by all deliveries
	blocked atomic.Pointer[string] // why the broker takes no messages now; nil: it does

	trials trials
	trying sync.Mutex
	alone  *channel // for one trial at a time
}

func (s *Sink) dial(server string) (*line, error) {
	// The client takes no context. Closing the socket is the only way to interrupt it while it logs
	// in and declares.
	config := s.config()
	dialSocket := config.Dial
	if dialSocket == nil {
		dialSocket = amqp.DefaultDial(dialWithin)
	}
	unwatch := func() bool { return false }
	defer func() { unwatch() }()
	config.Dial = func(network, address string) (net.Conn, error) {
		socket, err := dialSocket(network, address)
		if err == nil {
			unwatch = context.AfterFunc(s.open, func() { _ = socket.Close() })
		}
		return socket, err
	}

	conn, err := amqp.DialConfig(server, config)
	if err != nil {
		return nil, reworded(err)
	}
	l := &line{sink: s, conn: conn}
	if !s.strict.Load() {
		l.trials.largest = usualSize
	}
	go l.watch(conn.NotifyBlocked(make(chan amqp.Blocking)))
	l.channel, err = openChannel(conn)
	if err == nil {
		err = s.prepare(l)
	}
	if err != nil {
		l.close()
		return nil, reworded(err)
	}
	return l, nil
}

// watch notes whether the broker takes messages. It reads until the connection ends: the client
// waits for that, and would panic.
func (l *line) watch(changes <-chan amqp.Blocking) {
	for b := range changes {
		if b.Active {
			l.blocked.Store(&b.Reason)
		} else {
			l.blocked.Store(nil)
		}
	}
}

// try publishes a message alone: see [trials].
func (l *line) try(m *outgoing) error {
	l.trying.Lock()
	defer l.trying.Unlock()
	if err := l.trials.held(m.key); err != nil {
		return err
	}
	if l.channel.IsClosed() { // earlier messages may be lost
		return l.ended(l.channel, m)
	}
	if l.alone == nil || l.alone.IsClosed() {
		silent := time.AfterFunc(answerWithin, l.close)
		opened, err := openChannel(l.conn)
		silent.Stop()
		if err != nil {
			return l.away(err)
		}
		l.alone = opened
	}
	return l.send(l.alone, m)()
}

// send publishes a message, and returns a function that waits for the confirmation.
func (l *line) send(c *channel, m *outgoing) (answer func() error) {
	if reason := l.blocked.Load(); reason != nil {
		return answered(l.sink.away(blocked(*reason)))
	}
	deadline := time.Now().Add(answerWithin)
	confirmation, err := c.PublishWithDeferredConfirm(l.sink.exchange, m.key, true, false, m.Publishing)
	switch {
	case err == nil:
		return func() error { return l.await(c, m, confirmation, deadline) }
	case c.IsClosed():
		return answered(l.ended(c, m))
	}
	return answered(l.away(err))
}

func (l *line) await(c *channel, m *outgoing, confirmation *amqp.DeferredConfirmation, deadline time.Time) error {
	s := l.sink
	select {
	case <-confirmation.Done():
	case <-time.After(time.Until(deadline)):
		if !confirmation.Acked() {
			defer l.close() // it is silent
			return l.away(fmt.Errorf("no confirmation within %s", answerWithin))
		}
	}
	if !confirmation.Acked() {
		if c.IsClosed() || l.conn.IsClosed() {
			return l.ended(c, m)
		}
		return l.trials.refuse(m.key, longestHold, dispatch.Blocked(fmt.Errorf("publish to %s: the broker has refused the message (basic.nack): is a queue full?", s.name)))
	}
	s.watch.Confirmed()
	if c != l.channel {
		l.trials.pass(m)
	}
	switch reason, known := c.whyReturned(m.MessageId); {
	case !known:
		return l.away(c.whyClosed())
	case reason == "":
		return nil
	case s.exchange == "":
		return dispatch.Blocked(fmt.Errorf("publish to %s: no queue is called %s (%s): create it", s.name, m.key, reason))
	default:
		return dispatch.Blocked(fmt.Errorf("publish to %s: no queue gets messages with the key %s (%s): bind one to the exchange %s", s.name, m.key, reason, s.exchange))
	}
}

// ended gives a scope to the end of a channel under a message.
func (l *line) ended(c *channel, m *outgoing) error {
	reason := c.whyClosed()
	tooLarge := hasCode(reason, amqp.PreconditionFailed) && strings.Contains(reason.Error(), "message size")
	forbiddenKey := hasCode(reason, amqp.AccessRefused) && strings.Contains(reason.Error(), "access to topic")
	err := fmt.Errorf("publish to %s: %w", l.sink.name, reworded(reason))
	switch {
	case !tooLarge && !forbiddenKey:
		defer l.close() // the next connection declares the exchange again
		return l.away(reason)
	case c == l.channel: // any message can be the cause; the trials of the next connection tell
		l.sink.strict.CompareAndSwap(false, tooLarge)
		return dispatch.RetryAfter(shortestHold, dispatch.Blocked(err))
	case tooLarge:
		return dispatch.Undeliverable(err)
	}
	return l.trials.refuse(m.key, shortestHold, dispatch.Blocked(err))
}

// away prefers the broker's alarm to the error that follows from it.
func (l *line) away(err error) error {
	if reason := l.blocked.Load(); reason != nil {
		err = blocked(*reason)
	}
	return l.sink.away(err)
}

func blocked(reason string) error {
	return fmt.Errorf("the broker takes no messages now (%s): free its disk or memory", reason)
}

func (l *line) close() { _ = l.conn.CloseDeadline(time.Now().Add(time.Second)) }
