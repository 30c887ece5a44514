// Package rabbitmq is a sink that publishes events to RabbitMQ, and a source that receives them.
package rabbitmq

import (
	"context"
	"errors"
	"fmt"
	"net"
	"net/url"
	"strings"
	"sync"
	"sync/atomic"
	"time"

	amqp "github.com/rabbitmq/amqp091-go"

	"github.com/outbox/outbox/dispatch"
	"github.com/outbox/outbox/event"
	"github.com/outbox/outbox/sink"
	"github.com/outbox/outbox/sink/message"
)

// Scheme is that of amqp:// and, with TLS, amqps://. The path is the virtual host.
var Scheme = sink.Scheme{
	Names:   []string{"amqp", "amqps"},
	Example: "amqp://user:password@host:5672/vhost?exchange=outbox&key={aggregate_type}.{type}",
	Options: append([]sink.Option{
		{Name: "exchange", Default: "outbox", Help: "the exchange"},
		{Name: "key", Default: "{aggregate_type}.{type}", Help: "the routing key, with {aggregate_type}, {aggregate_id} or {type}"},
		{Name: "create", Default: "false", Help: "exchange: create the exchange, of type topic; true: also the queue outbox, which gets everything and so hides a missing binding"},
		{Name: "max-bytes", Default: "16777216", Help: "the largest message, at most the server's max_message_size; a larger event is a dead letter"},
		{Name: "pipeline", Default: "false", Help: "true: faster, for queues that never refuse a message (x-overflow is not reject-publish)"},
		message.Format, sink.Group, sink.PasswordFile,
	}, sink.TLSOptions...),
	Open: func(a *sink.Address, source string) (sink.Sink, error) {
		s, err := open(a, source)
		if err == nil && s.catchAll {
			a.Log.Warn().Stringer("sink", s).Msg("catch_all_queue: the queue outbox takes every event, so a receiver without a binding misses events unnoticed; use ?create=exchange")
		}
		return s, err
	},
	Receive: receive,
}

const (
	// answerWithin bounds the wait for a confirmation. It is not that of the handler's context: cut
	// off halfway, nobody would know whether the event is there.
	answerWithin = 10 * time.Second
	dialWithin   = 5 * time.Second
	heartbeat    = 5 * time.Second
	longestText  = 255 // bytes of a routing key or a property; with a longer one the connection ends
	// dialPause is how long the answer to a failed attempt to connect holds for everybody.
	dialPause = time.Second
)

// Sink publishes each event as a persistent message, and waits until the broker has confirmed it. A
// message that no queue gets is an error.
type Sink struct {
	servers  []string
	config   amqp.Config
	exchange string
	key      message.Template
	create   bool // the exchange
	catchAll bool // create the queue outbox too
	dryRun   bool
	pipeline bool
	maxBytes int
	form     message.Form
	name     string
	prepare  func(*line) error // a new connection

	mu       sync.Mutex
	line     *line // nil: not connected
	failed   error
	failedAt time.Time
}

func open(a *sink.Address, source string) (*Sink, error) {
	key, err := message.ParseTemplate(a.Text("key"))
	s := &Sink{exchange: a.Text("exchange"), key: key, dryRun: a.DryRun, pipeline: a.Yes("pipeline"), maxBytes: a.Number("max-bytes"), form: message.NewForm("cloudEvents:", source, a.Choice("format", message.Formats...)), name: a.String(), prepare: (*line).prepare}
	if s.create = a.Text("create") == "exchange"; !s.create {
		s.catchAll = a.Yes("create")
		s.create = s.catchAll
	}
	user, password := a.Credentials()
	if user == "" {
		user, password = "guest", "guest"
	}
	vhost := a.Path
	if vhost == "" {
		vhost = "/"
	}
	s.config = amqp.Config{
		SASL: []amqp.Authentication{&amqp.PlainAuth{Username: user, Password: password}}, Vhost: vhost, Heartbeat: heartbeat,
		Dial: amqp.DefaultDial(dialWithin), Properties: amqp.Table{"connection_name": "outbox"},
		TLSClientConfig: a.TLSFor("amqps"),
	}
	for _, host := range a.Hosts {
		s.servers = append(s.servers, (&url.URL{Scheme: a.Scheme, Host: host}).String())
	}
	return s, errors.Join(err, a.Err())
}

// Handle publishes one event.
func (s *Sink) Handle(ctx context.Context, e *event.Event) error { return s.send(ctx, e)() }

// HandleBatch publishes many events. The next one of an aggregate waits for the confirmation,
// unless the option pipeline says otherwise.
func (s *Sink) HandleBatch(ctx context.Context, events []*event.Event) error {
	runs := message.Runs(events)
	if s.pipeline {
		runs = make([][]int, len(events))
		for i := range events {
			runs[i] = []int{i}
		}
	}
	var failed dispatch.BatchError
	message.PublishRuns(runs, func(i int) func() error { return s.send(ctx, events[i]) }, failed.Fail)
	return failed.Err()
}

// send publishes an event, and returns what waits for the confirmation.
func (s *Sink) send(ctx context.Context, e *event.Event) (answer func() error) {
	refuse := func(err error) func() error { return func() error { return err } }
	m := s.message(ctx, e)
	if n := len(m.Body); n > s.maxBytes {
		return refuse(dispatch.Undeliverable(fmt.Errorf("publish to %s: the message has %d bytes, and the option max-bytes allows %d", s.name, n, s.maxBytes)))
	}
	key := s.key.For(e)
	if n := len(key); n > longestText {
		return refuse(dispatch.Undeliverable(fmt.Errorf("publish to %s: the routing key would have %d bytes, and AMQP allows %d", s.name, n, longestText)))
	}
	l, err := s.connected()
	if err != nil {
		return refuse(s.away(err))
	}
	return l.send(key, m)
}

func (s *Sink) away(err error) error {
	return dispatch.Unavailable(fmt.Errorf("publish to %s: %w", s.name, reworded(err)))
}

func (s *Sink) message(ctx context.Context, e *event.Event) amqp.Publishing {
	headers, body := s.form.Render(ctx, e)
	m := amqp.Publishing{
		DeliveryMode: amqp.Persistent, MessageId: e.PublicID.String(), Timestamp: e.OccurredAt, Body: body,
		Headers: amqp.Table{"aggregateId": e.AggregateID.String()}, // for a consistent-hash exchange
	}
	if len(e.Type) <= longestText { // the headers have both in any case
		m.Type = e.Type
	}
	if len(e.Metadata.CorrelationID) <= longestText {
		m.CorrelationId = e.Metadata.CorrelationID
	}
	for _, h := range headers {
		m.Headers[h.Name] = h.Value
		if h.Name == "content-type" {
			m.ContentType = h.Value
		}
	}
	return m
}

// connected returns the connection, and makes it if need be.
func (s *Sink) connected() (*line, error) {
	s.mu.Lock()
	defer s.mu.Unlock()
	if s.line != nil && !s.line.conn.IsClosed() && !s.line.channel.IsClosed() {
		return s.line, nil
	}
	if time.Since(s.failedAt) < dialPause {
		return nil, s.failed
	}
	if s.line != nil {
		s.line.close()
		s.line = nil
	}
	s.failed = nil
	for _, server := range s.servers {
		l, err := s.dial(server)
		if err == nil {
			s.line = l
			return l, nil
		}
		if s.failed != nil {
			err = fmt.Errorf("%w; %w", s.failed, err)
		}
		s.failed = err
	}
	s.failedAt = time.Now()
	return nil, s.failed
}

// reworded says what the broker answers, where the client's text is "Exception (404) Reason: …".
func reworded(err error) error {
	if errors.Is(err, amqp.ErrCredentials) { // the client's guess: RabbitMQ only closes the connection
		return errors.New("the broker ends the connection at the login: check the user and the password of the address; guest can log in only from the broker's own machine")
	}
	refused, ok := errors.AsType[*amqp.Error](err)
	switch {
	case !ok:
		return sink.Broken(err)
	case refused.Code == amqp.FrameError && !refused.Server: // the client's, of any error of the connection
		return errors.New("the connection was closed, or there was no answer in time")
	}
	return fmt.Errorf("%s (%d)", refused.Reason, refused.Code)
}

func (s *Sink) dial(server string) (*line, error) {
	conn, err := amqp.DialConfig(server, s.config)
	if err != nil {
		return nil, reworded(err)
	}
	l := &line{sink: s, conn: conn, returned: make(chan amqp.Return), asked: make(chan question), ended: make(chan struct{})}
	go l.watch(conn.NotifyBlocked(make(chan amqp.Blocking)))
	if l.channel, err = conn.Channel(); err == nil {
		l.channel.NotifyReturn(l.returned)
		err = s.prepare(l)
	}
	if err == nil {
		err = l.channel.Confirm(false)
	}
	if err != nil {
		_ = conn.Close()
		return nil, reworded(err)
	}
	go l.listen()
	return l, nil
}

// Check reports whether the broker answers, takes the credentials, and has the exchange.
func (s *Sink) Check(context.Context) error {
	if _, err := s.connected(); err != nil {
		return fmt.Errorf("connect to %s: %w", s.name, err)
	}
	return nil
}

// Close gives back the connection.
func (s *Sink) Close() {
	s.mu.Lock()
	defer s.mu.Unlock()
	if s.line != nil {
		s.line.close()
		s.line = nil
	}
}

// String returns the address without credentials and options.
func (s *Sink) String() string { return strings.TrimSuffix(s.name, "/") }

// Subscriber returns "rabbitmq".
func (s *Sink) Subscriber() string { return "rabbitmq" }

// line is one connection with its channel.
type line struct {
	sink     *Sink
	conn     *amqp.Connection
	channel  *amqp.Channel
	returned chan amqp.Return // messages that no queue gets; each comes before its confirmation
	asked    chan question
	blocked  atomic.Pointer[string] // why the broker takes no messages now; nil: it does
	ended    chan struct{}          // when listen ends
}

// question asks whether a message was returned.
type question struct {
	id     string
	answer chan string // why; empty: it was not
}

func (l *line) prepare() error {
	s := l.sink
	if s.create && s.dryRun {
		return nil
	}
	if s.catchAll {
		if _, err := l.channel.QueueDeclare("outbox", true, false, false, false, nil); err != nil {
			return err
		}
	}
	err := l.declareExchange()
	if err == nil && s.catchAll {
		err = l.channel.QueueBind("outbox", "#", s.exchange, false, nil)
	}
	return err
}

func (l *line) declareExchange() error {
	s := l.sink
	if s.create {
		return l.channel.ExchangeDeclare(s.exchange, "topic", true, false, false, false, nil)
	}
	if err := l.channel.ExchangeDeclarePassive(s.exchange, "topic", true, false, false, false, nil); err != nil {
		return fmt.Errorf("exchange %s: %w: create it, for example by rabbitmqadmin declare exchange name=%[1]s type=topic, or add ?create=exchange to the address", s.exchange, reworded(err))
	}
	return nil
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

// listen notes which messages were returned, until the channel ends.
func (l *line) listen() {
	defer close(l.ended)
	reasons := make(map[string]string)
	for {
		select {
		case r, open := <-l.returned:
			if !open {
				return
			}
			reasons[r.MessageId] = fmt.Sprintf("%d %s", r.ReplyCode, r.ReplyText)
		case q := <-l.asked:
			q.answer <- reasons[q.id]
			delete(reasons, q.id)
		}
	}
}

func (l *line) send(key string, m amqp.Publishing) (answer func() error) {
	s := l.sink
	if reason := l.blocked.Load(); reason != nil {
		return func() error { return s.away(blocked(*reason)) }
	}
	sent := time.Now()
	confirmation, err := l.channel.PublishWithDeferredConfirm(s.exchange, key, true, false, m)
	if err != nil {
		return func() error { return s.away(err) }
	}
	return func() error {
		ctx, cancel := context.WithDeadline(context.Background(), sent.Add(answerWithin))
		defer cancel()
		taken, err := confirmation.WaitContext(ctx)
		switch {
		case err != nil:
			reason := l.blocked.Load()
			l.close() // it is silent
			if reason != nil {
				return s.away(blocked(*reason))
			}
			return s.away(fmt.Errorf("no confirmation within %s", answerWithin))
		case !taken && (l.channel.IsClosed() || l.conn.IsClosed()):
			return s.away(net.ErrClosed)
		case !taken:
			return sink.Later(fmt.Errorf("publish to %s: the broker has refused the message: is a queue full?", s.name))
		}
		return l.wasReturned(key, m.MessageId)
	}
}

func blocked(reason string) error {
	return fmt.Errorf("the broker takes no messages now (%s): free its disk or memory", reason)
}

// wasReturned returns an error if no queue has got a message.
func (l *line) wasReturned(key, id string) error {
	s, q := l.sink, question{id, make(chan string, 1)}
	select {
	case l.asked <- q:
		if reason := <-q.answer; reason != "" {
			return sink.Later(fmt.Errorf("publish to %s: no queue gets messages with the key %s (%s): bind one to the exchange %s", s.name, key, reason, s.exchange))
		}
		return nil
	case <-l.ended: // nobody knows whether it was returned
		return s.away(net.ErrClosed)
	}
}

func (l *line) close() { _ = l.conn.CloseDeadline(time.Now().Add(time.Second)) }
