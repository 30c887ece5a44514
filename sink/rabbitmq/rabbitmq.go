// Package rabbitmq is a sink that publishes events to RabbitMQ, and a source that receives them.
package rabbitmq

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"net/url"
	"slices"
	"strings"
	"sync"
	"sync/atomic"
	"time"

	amqp "github.com/rabbitmq/amqp091-go"

	"github.com/outbox/outbox/dispatch"
	"github.com/outbox/outbox/event"
	"github.com/outbox/outbox/internal/lib/values"
	"github.com/outbox/outbox/sink"
	"github.com/outbox/outbox/sink/internal/broker"
	"github.com/outbox/outbox/sink/message"
)

// Scheme is that of amqp:// and, with TLS, amqps://. The path is the virtual host.
var Scheme = SchemeWith(nil)

// SchemeWith is [Scheme] with a function that changes the configuration of each new connection,
// such as for a login by OAuth 2. It gets the configuration of the address, and may be nil.
func SchemeWith(configure func(*amqp.Config)) sink.Scheme {
	return sink.Scheme{
		Names:   []string{"amqp", "amqps"},
		Example: "amqp://user:password@host:5672/vhost?exchange=outbox&key={aggregate_type}.{type}",
		Options: append([]sink.Option{
			{Name: "exchange", Default: "outbox", Help: "the exchange; empty: the default exchange, for which the key names a queue"},
			{Name: "key", Default: "{aggregate_type}.{type}", Help: "the routing key, with {aggregate_type}, {aggregate_id} or {type}"},
			{Name: "create", Default: "false", Help: "exchange: create the exchange, of type topic; true: also the queue outbox, which gets everything and so hides a missing binding"},
			{Name: "max-bytes", Default: "16777216", Help: "the largest message; a larger event is a dead letter"},
			{Name: "pipeline", Default: "false", Help: "true: faster, for queues that never refuse a message (x-overflow is not reject-publish)"},
			{Name: "sasl", Default: "plain", Help: "how to log in: plain, or external for the client's certificate"},
			message.Format, sink.Group, sink.PasswordFile,
		}, sink.TLSOptions...),
		Open:    func(a *sink.Address, source string) (sink.Sink, error) { return open(a, source, configure) },
		Receive: func(a *sink.Address) (sink.Source, error) { return receive(a, configure) },
	}
}

const (
	// answerWithin bounds the wait for a confirmation.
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
	config   func() amqp.Config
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

	watch     broker.Watch
	unchecked broker.Unchecked
	strict    atomic.Bool // the broker has refused a message below usualSize

	open   context.Context // ends with Close
	cancel context.CancelFunc

	mu       sync.Mutex
	line     *line // nil: not connected
	failed   error
	failedAt time.Time
}

func open(a *sink.Address, source string, configure func(*amqp.Config)) (*Sink, error) {
	key, err := message.ParseTemplate(a.Text("key"))
	s := &Sink{exchange: a.Text("exchange"), key: key, dryRun: a.DryRun, pipeline: a.Yes("pipeline"), maxBytes: a.Number("max-bytes"), form: message.NewForm("cloudEvents:", source, a.Choice("format", message.Formats...)), name: a.String(), prepare: (*line).prepare}
	s.create = values.Word(a.Text("create")) == "exchange"
	if !s.create {
		s.catchAll = a.Yes("create")
		s.create = s.catchAll
	}
	if s.catchAll && s.exchange == "" {
		err = errors.Join(err, errors.New("the default exchange takes no bindings: leave out the option create"))
	}
	external := a.Choice("sasl", "plain", "external") == "external"
	if external && a.Text("cert-file") == "" && configure == nil {
		err = errors.Join(err, errors.New("sasl=external needs the options cert-file and key-file"))
	}
	s.config = configOf(a, external, configure)
	for _, host := range a.Hosts {
		s.servers = append(s.servers, (&url.URL{Scheme: a.Scheme, Host: host}).String())
	}
	err = errors.Join(err, a.Err())
	if err != nil {
		return nil, err
	}
	s.open, s.cancel = context.WithCancel(context.Background())
	if sends := a.Group == ""; sends && s.catchAll {
		a.Log.Warn().Stringer("sink", s).Msg("catch_all_queue: the queue outbox takes every event, so a receiver without a binding misses events unnoticed; use ?create=exchange")
	}
	return s, nil
}

// configOf returns a function that makes the configuration of each new connection.
func configOf(a *sink.Address, external bool, configure func(*amqp.Config)) func() amqp.Config {
	credentials := a.FreshCredentials()
	secure := a.FreshTLS("amqps")
	return func() amqp.Config {
		var login amqp.Authentication = &amqp.PlainAuth{Username: "guest", Password: "guest"}
		if external {
			login = &amqp.ExternalAuth{}
		} else if user, password := credentials(); user != "" {
			login = &amqp.PlainAuth{Username: user, Password: password}
		}
		config := amqp.Config{
			SASL: []amqp.Authentication{login}, Vhost: cmp.Or(a.Path, "/"), Heartbeat: heartbeat,
			Dial: amqp.DefaultDial(dialWithin), Properties: amqp.Table{"connection_name": "outbox"},
		}
		if secure != nil {
			config.TLSClientConfig = secure()
		}
		if configure != nil {
			configure(&config)
			config.TLSClientConfig = config.TLSClientConfig.Clone() // the client writes the host into it
		}
		return config
	}
}

// Handle publishes one event.
func (s *Sink) Handle(ctx context.Context, e *event.Event) error {
	return s.watch.One(ctx, e, s.publish)
}

// HandleBatch publishes many events. The next one of an aggregate waits for the confirmation,
// unless the option pipeline says otherwise.
func (s *Sink) HandleBatch(ctx context.Context, events []*event.Event) error {
	return s.watch.Batch(ctx, events, s.publish)
}

// publish keeps to one connection. On a second one, events could overtake those that were lost.
func (s *Sink) publish(ctx context.Context, events []*event.Event) []error {
	l, err := s.connected()
	if err != nil {
		return slices.Repeat([]error{s.away(err)}, len(events))
	}
	runs := message.Runs(events)
	if s.pipeline {
		runs = make([][]int, len(events))
		for i := range events {
			runs[i] = []int{i}
		}
	}
	errs := make([]error, len(events))
	previous := answered(nil)
	message.PublishRuns(runs, func(i int) func() error {
		e := events[i]
		m := &outgoing{Publishing: s.message(ctx, e), key: s.key.For(e), kind: kind{e.AggregateType, e.Type}}
		if err := ctx.Err(); err != nil {
			return answered(s.away(err))
		}
		if err := s.checkSize(m, l.conn.Config.FrameSize); err != nil {
			return answered(dispatch.Undeliverable(fmt.Errorf("publish to %s: %w", s.name, err)))
		}
		if !l.trials.passed(m) {
			_ = previous() // two channels keep no order
			return answered(l.try(m))
		}
		previous = sync.OnceValue(l.send(l.channel, m))
		return previous
	}, func(i int, err error) { errs[i] = err })
	return errs
}

func answered(err error) func() error { return func() error { return err } }

// checkSize refuses a message above max-bytes, or one at which the broker would end the connection.
func (s *Sink) checkSize(m *outgoing, frame int) error {
	// The frame has 8 bytes of its own and a head of 14. The timestamp, the delivery mode and the
	// lengths of the other properties take 17. A header takes 6 beside its name and value.
	head := 8 + 14 + 17 + len(m.MessageId) + len(m.Type) + len(m.CorrelationId) + len(m.ContentType)
	for name, value := range m.Headers {
		head += 6 + len(name) + len(fieldText(value))
		if len(name) > longestText {
			return fmt.Errorf("the name of a header has %d bytes, and AMQP allows %d", len(name), longestText)
		}
	}
	switch {
	case len(m.Body) > s.maxBytes:
		return fmt.Errorf("the message has %d bytes, and the option max-bytes allows %d", len(m.Body), s.maxBytes)
	case len(m.key) > longestText:
		return fmt.Errorf("the routing key would have %d bytes, and AMQP allows %d", len(m.key), longestText)
	case frame > 0 && head > frame:
		return fmt.Errorf("the headers have %d bytes, and the broker takes %d (frame_max)", head, frame)
	}
	return nil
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
		if h.Name == "content-type" && len(h.Value) <= longestText {
			m.ContentType = h.Value
		}
	}
	return m
}

// connected returns the connection, and makes it if need be.
func (s *Sink) connected() (*line, error) {
	s.mu.Lock()
	defer s.mu.Unlock()
	if s.open.Err() != nil {
		return nil, broker.ErrClosed
	}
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

// Close closes the connection. Deliveries that still wait for the broker fail, as do later ones.
func (s *Sink) Close() {
	s.watch.Close()
	s.cancel() // before the lock, which a call holds while it connects
	broker.Close(s.disconnect)
}

func (s *Sink) disconnect() {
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
