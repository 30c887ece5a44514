// Package kafka is a sink that produces events to Kafka, and to what speaks its protocol. Its
// source receives them.
package kafka

import (
	"context"
	"errors"
	"strings"
	"sync"
	"time"

	"github.com/rs/zerolog"
	"github.com/twmb/franz-go/pkg/kgo"
	"github.com/twmb/franz-go/pkg/sasl"
	"github.com/twmb/franz-go/pkg/sasl/plain"
	"github.com/twmb/franz-go/pkg/sasl/scram"

	"github.com/outbox/outbox/event"
	"github.com/outbox/outbox/internal/lib/repeats"
	"github.com/outbox/outbox/sink"
	"github.com/outbox/outbox/sink/internal/broker"
	"github.com/outbox/outbox/sink/message"
)

// Scheme is that of kafka:// and, with TLS, kafkas://. The path is the topic.
var Scheme = SchemeWith()

// SchemeWith is [Scheme] with options of the client, such as kgo.SASL for AWS IAM or OAUTHBEARER.
// They apply after those of the address.
func SchemeWith(opts ...kgo.Opt) sink.Scheme {
	return sink.Scheme{
		Names:   []string{"kafka", "kafkas"},
		Example: "kafka://a:9092,b:9092/outbox.event.{aggregate_type}",
		Options: append([]sink.Option{
			{Name: "max-bytes", Default: "1000012", Help: "the largest message; a larger event is a dead letter"},
			{Name: "compression", Default: "none", Help: "none, gzip, snappy, lz4 or zstd; some consumers need a codec for it"},
			{Name: "create", Default: "false", Help: "true: the brokers create missing topics, if they allow that"},
			{Name: "sasl", Default: "plain", Help: "how to log in, if the address has a user: plain, scram-sha-256 or scram-sha-512"},
			{Name: "timestamp", Default: "occurred", Help: "the time of a record, from which retention counts: when the event occurred, or was sent"},
			message.Format, sink.Group, sink.PasswordFile,
		}, sink.TLSOptions...),
		Open:    func(a *sink.Address, source string) (sink.Sink, error) { return open(a, source, opts) },
		Receive: func(a *sink.Address) (sink.Source, error) { return receive(a, opts) },
	}
}

const (
	defaultTopic = "outbox.event.{aggregate_type}" // Debezium's
	// deliverWithin is how long the client looks for a broker that takes an event.
	deliverWithin = 20 * time.Second
	dialWithin    = 10 * time.Second
	longestTopic  = 249 // bytes
)

// Sink produces each event as a record. Its key is the aggregate's id, so that a partition has all
// events of an aggregate, in their order.
type Sink struct {
	clients   *clients
	topic     message.Template
	maxBytes  int
	create    bool
	login     bool // the address has a user
	form      message.Form
	name      string
	stampSent bool
	log       zerolog.Logger

	logged repeats.Log
	watch  broker.Watch
	topics sync.Map // the [topic] of each name that works, until a record for it fails
	quota  quota

	unchecked broker.Unchecked
}

func open(a *sink.Address, source string, own []kgo.Opt) (*Sink, error) {
	stampSent := a.Choice("timestamp", "occurred", "sent") == "sent"
	maxBytes := a.Number("max-bytes")
	form := message.NewForm("ce_", source, a.Choice("format", message.Formats...))
	codec := map[string]kgo.CompressionCodec{
		"none": kgo.NoCompression(), "gzip": kgo.GzipCompression(), "snappy": kgo.SnappyCompression(), "lz4": kgo.Lz4Compression(), "zstd": kgo.ZstdCompression(),
	}[a.Choice("compression", "none", "gzip", "snappy", "lz4", "zstd")]
	s, err := connect(a, own,
		kgo.ProducerLinger(0), // 64 handlers: 53,000 events/s instead of 5,700
		kgo.ProducerBatchCompression(codec), kgo.ProducerBatchMaxBytes(int32(max(maxBytes, 1))),
		// Without this the client waits for ever for a broker that it has sent something to, and
		// nobody would hear that the broker is away. Some events can then arrive twice, and none
		// out of order.
		kgo.AllowIdempotentProduceCancellation(),
		// No RecordDeliveryTimeout: it counts from the record's timestamp, and events can have
		// waited.
		kgo.ProduceRequestTimeout(5*time.Second),
		kgo.UnknownTopicRetries(1),
		kgo.RecordRetries(5), // then the error is the broker's own, and no timeout
	)
	if err == nil {
		s.maxBytes = maxBytes
		s.form = form
		s.stampSent = stampSent
	}
	return s, err
}

// connect returns a sink that knows its brokers, and nothing of the events.
func connect(a *sink.Address, own []kgo.Opt, opts ...kgo.Opt) (*Sink, error) {
	name := a.Path
	if name == "" {
		name = defaultTopic
	}
	topic, topicErr := message.ParseTemplate(name)
	s := &Sink{topic: topic, create: a.Yes("create"), name: a.String(), log: a.Log}
	opts = append(opts,
		kgo.SeedBrokers(a.Hosts...), kgo.ClientID("outbox"), kgo.WithHooks(&s.quota),
		kgo.MetadataMinAge(500*time.Millisecond), // a new leader is found after 1.5 s instead of 15 s
		kgo.RequestTimeoutOverhead(5*time.Second),
		kgo.RetryBackoffFn(func(n int) time.Duration { return min(time.Second, 100*time.Millisecond<<min(n, 4)) }), // else up to 5 s after its return
	)
	if s.create {
		opts = append(opts, kgo.AllowAutoTopicCreation())
	}
	if config := a.FreshTLS("kafkas"); config != nil {
		opts = append(opts, kgo.Dialer(broker.DialTLS(config, dialWithin)))
	}
	how := a.Choice("sasl", "plain", "scram-sha-256", "scram-sha-512")
	credentials := a.FreshCredentials()
	if a.User.Username() != "" {
		s.login = true
		opts = append(opts, kgo.SASL(login(how, credentials)))
	}
	if err := errors.Join(topicErr, a.Err()); err != nil {
		return nil, err
	}
	broker.WarnOfOrder(a, name)
	var err error
	s.clients, err = newClients(append(opts, own...))
	return s, err
}

func login(how string, credentials func() (user, password string)) sasl.Mechanism {
	salted := func(context.Context) (auth scram.Auth, _ error) {
		auth.User, auth.Pass = credentials()
		return auth, nil
	}
	switch how {
	case "scram-sha-256":
		return scram.Sha256(salted)
	case "scram-sha-512":
		return scram.Sha512(salted)
	}
	return plain.Plain(func(context.Context) (auth plain.Auth, _ error) {
		auth.User, auth.Pass = credentials()
		return auth, nil
	})
}

// Handle produces one event.
func (s *Sink) Handle(ctx context.Context, e *event.Event) error {
	return s.watch.One(ctx, e, s.produce)
}

// HandleBatch produces many events at once.
func (s *Sink) HandleBatch(ctx context.Context, events []*event.Event) error {
	return s.watch.Batch(ctx, events, s.produce)
}

func (s *Sink) record(ctx context.Context, e *event.Event) *kgo.Record {
	headers, body := s.form.Render(ctx, e)
	r := &kgo.Record{
		Topic: s.topic.For(e), Key: []byte(e.AggregateID.String()), Value: body, Timestamp: e.OccurredAt,
		Headers: make([]kgo.RecordHeader, len(headers)),
	}
	if s.stampSent {
		r.Timestamp = time.Now()
	}
	values := make([]byte, 0, 512) // of all headers: one allocation
	for i, h := range headers {
		from := len(values)
		values = append(values, h.Value...)
		r.Headers[i] = kgo.RecordHeader{Key: h.Name, Value: values[from:len(values):len(values)]}
	}
	return r
}

// size is about what a record takes in a batch of its own.
func size(r *kgo.Record) int {
	n := len(r.Key) + len(r.Value) + 100
	for _, h := range r.Headers {
		n += len(h.Key) + len(h.Value) + 4
	}
	return n
}

// Close closes the connections. Deliveries that still wait for a broker fail, as do later ones.
func (s *Sink) Close() {
	s.watch.Close()
	broker.Close(s.clients.close)
}

// String returns the address without credentials and options.
func (s *Sink) String() string { return strings.TrimSuffix(s.name, "/") }

// Subscriber returns "kafka".
func (s *Sink) Subscriber() string { return "kafka" }
