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

// Scheme handles amqp:// addresses, and amqps:// for TLS. The path is the virtual host.
var Scheme = SchemeWith(nil)

// SchemeWith returns [Scheme] with a hook for custom settings, such as an OAuth 2 login. configure
// is called for each new connection, with the configuration built from the address. It may be nil.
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
			broker.Ordered, message.Format, sink.Group, sink.PasswordFile,
		}, sink.TLSOptions...),
		Open:    func(a *sink.Address, source string) (sink.Sink, error) { return open(a, source, configure) },
		Receive: func(a *sink.Address) (sink.Source, error) { return receive(a, configure) },
	}
}

const (
	// responseTimeout bounds the wait for a confirmation.
	responseTimeout = 10 * time.Second
	dialTimeout     = 5 * time.Second
	heartbeat       = 5 * time.Second
	// maxShortString is AMQP's limit for a routing key or a property, in bytes. A longer value
	// closes the connection.
	maxShortString = 255
	// redialInterval is how long all deliveries reuse the error of a failed attempt to connect.
	redialInterval = time.Second
)

// rabbitSink publishes each event as a persistent message, and waits for the broker's confirmation.
// A message that is not routed to any queue is an error.
type rabbitSink struct {
	servers  []string
	config   func() amqp.Config
	exchange string
	key      message.Template
	create   bool // whether to create a missing exchange
	catchAll bool // whether to create catchAllQueue too
	dryRun   bool
	pipeline bool
	maxBytes int
	form     message.Form
	name     string
	prepare  func(*connection) error // called for each new connection

	broker.Watch
	broker.PartialCheck
	// hasLowSizeLimit is set once the broker has rejected a message on the shared channel as too
	// large. New connections then no longer rely on assumedSafeSize.
	hasLowSizeLimit atomic.Bool

	lifetime context.Context // canceled by Close
	cancel   context.CancelFunc

	mu           sync.Mutex
	current      *connection // nil while disconnected
	dialErr      error
	dialFailedAt time.Time
}

func open(a *sink.Address, source string, configure func(*amqp.Config)) (*rabbitSink, error) {
	key, err := message.ParseTemplate(a.Text("key"))
	s := &rabbitSink{
		exchange: a.Text("exchange"),
		key:      key,
		dryRun:   a.DryRun,
		pipeline: a.Yes("pipeline"),
		maxBytes: a.Number("max-bytes"),
		form:     message.NewForm("cloudEvents:", source, a.Choice("format", message.Formats...)),
		name:     a.String(),
		prepare:  (*connection).prepare,
	}
	s.Watch = broker.Watch{Send: s.publish, Check: s.form.Check}

	s.create = values.Word(a.Text("create")) == "exchange"
	if !s.create {
		s.catchAll = a.Yes("create")
		s.create = s.catchAll
	}
	if s.catchAll && s.exchange == "" {
		err = errors.Join(err, errors.New("the default exchange takes no bindings: leave out the option create"))
	}
	queue := ""
	if s.exchange == "" {
		queue = a.Text("key")
	}
	err = cmp.Or(err, broker.CheckOrder(a, queue))

	external := a.Choice("sasl", "plain", "external") == "external"
	if external && a.Text("cert-file") == "" && configure == nil {
		err = errors.Join(err, errors.New("sasl=external needs the options cert-file and key-file"))
	}
	s.config = newConfigFunc(a, external, configure)
	for _, host := range a.Hosts {
		s.servers = append(s.servers, (&url.URL{Scheme: a.Scheme, Host: host}).String())
	}
	err = errors.Join(err, a.Err())
	if err != nil {
		return nil, err
	}

	s.lifetime, s.cancel = context.WithCancel(context.Background())
	if isSink := a.Group == ""; isSink && s.catchAll {
		a.Log.Warn().Stringer("sink", s).Msg("catch_all_queue: the queue outbox takes every event, so a receiver without a binding misses events unnoticed; use ?create=exchange")
	}
	return s, nil
}

// newConfigFunc returns a function that builds the configuration for a new connection, with the
// current password and certificates.
func newConfigFunc(a *sink.Address, external bool, configure func(*amqp.Config)) func() amqp.Config {
	credentials := a.FreshCredentials()
	tlsConfig := a.FreshTLS("amqps")
	return func() amqp.Config {
		var login amqp.Authentication = &amqp.PlainAuth{Username: "guest", Password: "guest"}
		if external {
			login = &amqp.ExternalAuth{}
		} else if user, password := credentials(); user != "" {
			login = &amqp.PlainAuth{Username: user, Password: password}
		}
		config := amqp.Config{
			SASL:       []amqp.Authentication{login},
			Vhost:      cmp.Or(a.Path, "/"),
			Heartbeat:  heartbeat,
			Dial:       amqp.DefaultDial(dialTimeout),
			Properties: amqp.Table{"connection_name": "outbox"},
		}
		if tlsConfig != nil {
			config.TLSClientConfig = tlsConfig()
		}
		if configure != nil {
			configure(&config)
			// The client writes the server name into the TLS configuration, which may be shared.
			config.TLSClientConfig = config.TLSClientConfig.Clone()
		}
		return config
	}
}

// publish sends events, and returns an error or nil for each. Each event waits for the confirmation
// of the previous event of its aggregate, unless the option pipeline is set. publish never
// reconnects within a batch, because later events could then overtake those that were lost with the
// old connection.
func (s *rabbitSink) publish(ctx context.Context, events []*event.Event) []error {
	c, err := s.connect()
	if err != nil {
		return slices.Repeat([]error{s.unavailable(err)}, len(events))
	}

	runs := message.Runs(events)
	if s.pipeline {
		// With one run for each event, no event waits for another's confirmation.
		runs = make([][]int, len(events))
		for i := range events {
			runs[i] = []int{i}
		}
	}

	errs := make([]error, len(events))
	previous := resolved(nil)
	send := func(i int) func() error {
		e := events[i]
		m := &outgoing{Publishing: s.message(ctx, e), key: s.key.For(e), kind: kind{e.AggregateType, e.Type}}
		if err := ctx.Err(); err != nil {
			return resolved(s.unavailable(err))
		}
		if err := s.checkSize(m, c.conn.Config.FrameSize); err != nil {
			return resolved(dispatch.Undeliverable(fmt.Errorf("publish to %s: %w", s.name, err)))
		}
		if !c.trials.isSafe(m) {
			// Two channels do not keep order, so wait for the last message on the shared channel.
			_ = previous()
			return resolved(c.publishTrial(m))
		}
		previous = sync.OnceValue(c.send(c.channel, m))
		return previous
	}
	message.PublishRuns(runs, send, func(i int, err error) { errs[i] = err })
	return errs
}

// resolved returns a wait function for a result that is already known.
func resolved(err error) func() error { return func() error { return err } }

// checkSize returns an error if m exceeds the option max-bytes, or a protocol limit at which the
// broker would close the connection. frame is the negotiated frame_max, or 0 for no limit.
func (s *rabbitSink) checkSize(m *outgoing, frame int) error {
	// All properties and headers must fit into one frame. Framing takes 8 bytes and the content
	// header 14. The timestamp, the delivery mode and the length prefixes of the other properties
	// take 17. Each header takes 6 in addition to its name and value.
	head := 8 + 14 + 17 + len(m.MessageId) + len(m.Type) + len(m.CorrelationId) + len(m.ContentType)
	for name, value := range m.Headers {
		head += 6 + len(name) + len(fieldText(value))
		if len(name) > maxShortString {
			return fmt.Errorf("the name of a header has %d bytes, and AMQP allows %d", len(name), maxShortString)
		}
	}
	switch {
	case len(m.Body) > s.maxBytes:
		return fmt.Errorf("the message has %d bytes, and the option max-bytes allows %d", len(m.Body), s.maxBytes)
	case len(m.key) > maxShortString:
		return fmt.Errorf("the routing key would have %d bytes, and AMQP allows %d", len(m.key), maxShortString)
	case frame > 0 && head > frame:
		return fmt.Errorf("the headers have %d bytes, and the broker takes %d (frame_max)", head, frame)
	}
	return nil
}

func (s *rabbitSink) unavailable(err error) error {
	return dispatch.Unavailable(fmt.Errorf("publish to %s: %w", s.name, describeError(err)))
}

func (s *rabbitSink) message(ctx context.Context, e *event.Event) amqp.Publishing {
	headers, body := s.form.Render(ctx, e)
	m := amqp.Publishing{
		DeliveryMode: amqp.Persistent,
		MessageId:    e.PublicID.String(),
		Timestamp:    e.OccurredAt,
		Body:         body,
		// A consistent-hash exchange can route by this header.
		Headers: amqp.Table{"aggregateId": e.AggregateID.String()},
	}
	// Omit properties that are too long. The CloudEvent still carries their values.
	if len(e.Type) <= maxShortString {
		m.Type = e.Type
	}
	if len(e.Metadata.CorrelationID) <= maxShortString {
		m.CorrelationId = e.Metadata.CorrelationID
	}
	for _, h := range headers {
		m.Headers[h.Name] = h.Value
		if h.Name == "content-type" && len(h.Value) <= maxShortString {
			m.ContentType = h.Value
		}
	}
	return m
}

// connect returns the current connection. If that is closed or missing, it dials the servers in
// order.
func (s *rabbitSink) connect() (*connection, error) {
	s.mu.Lock()
	defer s.mu.Unlock()
	if s.lifetime.Err() != nil {
		return nil, broker.ErrClosed
	}
	if s.current != nil && !s.current.conn.IsClosed() && !s.current.channel.IsClosed() {
		return s.current, nil
	}
	if time.Since(s.dialFailedAt) < redialInterval {
		return nil, s.dialErr
	}
	if s.current != nil {
		s.current.close()
		s.current = nil
	}

	s.dialErr = nil
	for _, server := range s.servers {
		c, err := s.dial(server)
		if err == nil {
			s.current = c
			return c, nil
		}
		if s.dialErr != nil {
			err = fmt.Errorf("%w; %w", s.dialErr, err)
		}
		s.dialErr = err
	}
	s.dialFailedAt = time.Now()
	return nil, s.dialErr
}

// describeError rewrites a client error, such as "Exception (404) Reason: …", for operators.
func describeError(err error) error {
	// ErrCredentials is only the client's guess, since RabbitMQ just closes the connection.
	if errors.Is(err, amqp.ErrCredentials) {
		return errors.New("the broker ends the connection at the login: unless it is restarting, check the user and the password of the address; guest can log in only from the broker's own machine")
	}
	amqpErr, ok := errors.AsType[*amqp.Error](err)
	switch {
	case !ok:
		return sink.Broken(err)
	case amqpErr.Code == amqp.FrameError && !amqpErr.Server, errors.Is(err, amqp.ErrVhost):
		// The client reports a network error as a frame error, or right after the login as ErrVhost.
		return errors.New("the connection was closed, or there was no answer in time")
	}
	return fmt.Errorf("%s (%d)", amqpErr.Reason, amqpErr.Code)
}

// Close closes the connection. Deliveries that still wait for the broker fail, as do later ones.
func (s *rabbitSink) Close() {
	s.Watch.Close()
	s.cancel() // interrupts a dial, which holds the lock that disconnect needs
	broker.Close(s.disconnect)
}

func (s *rabbitSink) disconnect() {
	s.mu.Lock()
	defer s.mu.Unlock()
	if s.current != nil {
		s.current.close()
		s.current = nil
	}
}

// String returns the address without credentials and options.
func (s *rabbitSink) String() string { return strings.TrimSuffix(s.name, "/") }

// Subscriber returns "rabbitmq".
func (s *rabbitSink) Subscriber() string { return "rabbitmq" }
