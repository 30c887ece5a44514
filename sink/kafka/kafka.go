// Package kafka is a sink that produces events to Kafka, and to what speaks its protocol. Its
// source receives them.
package kafka

import (
	"context"
	"errors"
	"fmt"
	"io"
	"path"
	"strings"
	"time"

	"github.com/twmb/franz-go/pkg/kerr"
	"github.com/twmb/franz-go/pkg/kgo"
	"github.com/twmb/franz-go/pkg/kmsg"
	"github.com/twmb/franz-go/pkg/sasl"
	"github.com/twmb/franz-go/pkg/sasl/plain"
	"github.com/twmb/franz-go/pkg/sasl/scram"

	"github.com/outbox/outbox/dispatch"
	"github.com/outbox/outbox/event"
	"github.com/outbox/outbox/sink"
	"github.com/outbox/outbox/sink/message"
)

// Scheme is that of kafka:// and, with TLS, kafkas://. The path is the topic.
var Scheme = sink.Scheme{
	Names:   []string{"kafka", "kafkas"},
	Example: "kafka://a:9092,b:9092/outbox.event.{aggregate_type}",
	Options: append([]sink.Option{
		{Name: "max-bytes", Default: "1000012", Help: "the largest message, at most the topic's max.message.bytes; a larger event is a dead letter"},
		{Name: "compression", Default: "none", Help: "none, gzip, snappy, lz4 or zstd; some consumers need a codec for it"},
		{Name: "create", Default: "false", Help: "true: the brokers create missing topics, if they allow that"},
		{Name: "sasl", Default: "plain", Help: "how to log in, if the address has a user: plain, scram-sha-256 or scram-sha-512"},
		message.Format, sink.Group, sink.PasswordFile,
	}, sink.TLSOptions...),
	Open:    func(a *sink.Address, source string) (sink.Sink, error) { return open(a, source) },
	Receive: receive,
}

const (
	defaultTopic = "outbox.event.{aggregate_type}" // Debezium's
	// deliverWithin is how long the client looks for a broker that takes an event.
	deliverWithin = 20 * time.Second
	longestTopic  = 249 // bytes
)

// Sink produces each event as a record. Its key is the aggregate's id, so that a partition has all
// events of an aggregate, in their order.
type Sink struct {
	client   *kgo.Client
	topic    message.Template
	maxBytes int
	create   bool
	login    bool // the address has a user
	form     message.Form
	name     string
}

func open(a *sink.Address, source string) (*Sink, error) {
	maxBytes, form := a.Number("max-bytes"), message.NewForm("ce_", source, a.Choice("format", message.Formats...))
	codec := map[string]kgo.CompressionCodec{
		"none": kgo.NoCompression(), "gzip": kgo.GzipCompression(), "snappy": kgo.SnappyCompression(), "lz4": kgo.Lz4Compression(), "zstd": kgo.ZstdCompression(),
	}[a.Choice("compression", "none", "gzip", "snappy", "lz4", "zstd")]
	s, err := connect(a,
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
	)
	if err == nil {
		s.maxBytes, s.form = maxBytes, form
	}
	return s, err
}

// connect returns a sink that knows its brokers, and nothing of the events.
func connect(a *sink.Address, opts ...kgo.Opt) (*Sink, error) {
	name := a.Path
	if name == "" {
		name = defaultTopic
	}
	topic, topicErr := message.ParseTemplate(name)
	s := &Sink{topic: topic, create: a.Yes("create"), name: a.String()}
	opts = append(opts,
		kgo.SeedBrokers(a.Hosts...), kgo.ClientID("outbox"),
		kgo.MetadataMinAge(500*time.Millisecond), // a new leader is found after 1.5 s instead of 15 s
		kgo.RequestTimeoutOverhead(5*time.Second),
		kgo.RetryBackoffFn(func(n int) time.Duration { return min(time.Second, 100*time.Millisecond<<min(n, 4)) }), // else up to 5 s after its return
	)
	if s.create {
		opts = append(opts, kgo.AllowAutoTopicCreation())
	}
	if config := a.TLSFor("kafkas"); config != nil {
		opts = append(opts, kgo.DialTLSConfig(config))
	}
	how := a.Choice("sasl", "plain", "scram-sha-256", "scram-sha-512")
	if user, password := a.Credentials(); user != "" {
		s.login = true
		opts = append(opts, kgo.SASL(login(how, user, password)))
	}
	if err := errors.Join(topicErr, a.Err()); err != nil {
		return nil, err
	}
	var err error
	s.client, err = kgo.NewClient(opts...)
	return s, err
}

func login(how, user, password string) sasl.Mechanism {
	switch how {
	case "scram-sha-256":
		return scram.Auth{User: user, Pass: password}.AsSha256Mechanism()
	case "scram-sha-512":
		return scram.Auth{User: user, Pass: password}.AsSha512Mechanism()
	default:
		return plain.Auth{User: user, Pass: password}.AsMechanism()
	}
}

// Handle produces one event.
func (s *Sink) Handle(ctx context.Context, e *event.Event) error {
	return s.produce(ctx, []*event.Event{e})[0]
}

// HandleBatch produces many events at once.
func (s *Sink) HandleBatch(ctx context.Context, events []*event.Event) error {
	var failed dispatch.BatchError
	for i, err := range s.produce(ctx, events) {
		failed.Fail(i, err)
	}
	return failed.Err()
}

// produce returns an error for each event, or nil. The client keeps the order of records with the
// same key.
func (s *Sink) produce(ctx context.Context, events []*event.Event) []error {
	errs := make([]error, len(events))
	var records []*kgo.Record
	at := make(map[*kgo.Record]int, len(events))
	for _, run := range message.Runs(events) {
		for _, i := range run {
			r := s.record(ctx, events[i])
			if n := size(r); n > s.maxBytes {
				errs[i] = dispatch.Undeliverable(fmt.Errorf("produce to %s: the message has %d bytes, and the option max-bytes allows %d", s.name, n, s.maxBytes))
				break // the later ones come again
			}
			if n := len(r.Topic); n > longestTopic {
				errs[i] = dispatch.Undeliverable(fmt.Errorf("produce to %s: the topic's name would have %d bytes, and Kafka allows %d", s.name, n, longestTopic))
				break
			}
			at[r] = i
			records = append(records, r)
		}
	}
	// Not the handler's context, which can end sooner. What the client gives up can be there all
	// the same, and then arrives twice.
	sending, cancel := context.WithTimeout(context.WithoutCancel(ctx), deliverWithin)
	defer cancel()
	results := s.client.ProduceSync(sending, records...)
	s.produceAlone(sending, results)
	var silence error
	for _, r := range results {
		if errors.Is(r.Err, context.DeadlineExceeded) {
			if silence == nil {
				silence = s.whySilent(ctx)
			}
			r.Err = silence
		}
		errs[at[r.Record]] = s.explain(r.Record.Topic, r.Err)
	}
	return errs
}

// produceAlone sends what was refused together with a message that is too large, one record at a
// time. It tries a few times, since the client can join the record with those of other calls. After
// a record that is not there the later ones of its aggregate stay where they are.
func (s *Sink) produceAlone(ctx context.Context, results kgo.ProduceResults) {
	failed := make(map[string]bool) // by key
	for i := range results {
		r := &results[i]
		key := r.Record.Topic + "/" + string(r.Record.Key)
		for n := 0; n < 3 && errors.Is(r.Err, kerr.MessageTooLarge) && !failed[key]; n++ {
			r.Err = s.client.ProduceSync(ctx, r.Record).FirstErr()
		}
		failed[key] = failed[key] || r.Err != nil
	}
}

// whySilent says why no broker has taken anything for a while. The client does not tell.
func (s *Sink) whySilent(ctx context.Context) error {
	ctx, cancel := context.WithTimeout(context.WithoutCancel(ctx), time.Second)
	defer cancel()
	if err := s.client.Ping(ctx); err != nil && ctx.Err() == nil {
		return err
	}
	return fmt.Errorf("no broker has confirmed it within %s: is a disk full? The broker's log says why", deliverWithin)
}

func (s *Sink) record(ctx context.Context, e *event.Event) *kgo.Record {
	headers, body := s.form.Render(ctx, e)
	r := &kgo.Record{
		Topic: s.topic.For(e), Key: []byte(e.AggregateID.String()), Value: body, Timestamp: e.OccurredAt,
		Headers: make([]kgo.RecordHeader, len(headers)),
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

// ofRecord are the errors that speak of a record, or of its neighbours.
var ofRecord = []error{
	kerr.CorruptMessage, kerr.RecordListTooLarge, kerr.InvalidTimestamp, kerr.UnsupportedForMessageFormat, kerr.PolicyViolation,
	kerr.InvalidRecord, kerr.InvalidTopicException,
}

// explain says what an error means for the event.
func (s *Sink) explain(topic string, err error) error {
	switch {
	case err == nil:
		return nil
	case errors.Is(err, kerr.UnknownTopicOrPartition):
		return sink.Later(fmt.Errorf("produce to %s: topic %s does not exist: create it, for example by kafka-topics.sh --create --topic %[2]s, or add ?create=true to the address", s.name, topic))
	case errors.Is(err, kerr.MessageTooLarge): // the neighbours of a large message get this too
		return sink.Later(fmt.Errorf("produce to %s: topic %s refuses messages of this size: set max-bytes in the address to its max.message.bytes: %w", s.name, topic, err))
	case errors.Is(err, kerr.TopicAuthorizationFailed):
		return sink.Later(fmt.Errorf("produce to %s: the user may not write to topic %s: %w", s.name, topic, err))
	}
	for _, fault := range ofRecord {
		if errors.Is(err, fault) {
			return fmt.Errorf("produce to %s: %w", s.name, err)
		}
	}
	return dispatch.Unavailable(fmt.Errorf("produce to %s: %w", s.name, s.cause(err)))
}

// cause says more clearly why no broker can be reached.
func (s *Sink) cause(err error) error {
	_, first := errors.AsType[*kgo.ErrFirstReadEOF](err)
	switch {
	case first:
		return errors.New("the broker closes each new connection: is it up, and does it want TLS (kafkas://) or a login (user:password@)?")
	case errors.Is(err, kerr.SaslAuthenticationFailed), s.login && errors.Is(err, io.EOF): // Kafka says it, others only close the connection
		return fmt.Errorf("the broker refuses the login: check the user, the password and the option sasl of the address: %w", err)
	}
	return sink.Broken(err)
}

// Check reports whether a broker answers and takes the credentials, and whether a topic is there
// for some events. With a field in its name others can be missing.
func (s *Sink) Check(ctx context.Context) error {
	err := s.client.Ping(ctx) // does not try again, as the client does with other requests
	if err != nil {
		return fmt.Errorf("connect to %s: %w", s.name, s.cause(err))
	}
	if s.create {
		return nil
	}
	answer, err := kmsg.NewPtrMetadataRequest().RequestWith(ctx, s.client) // of all topics
	if err != nil {
		return fmt.Errorf("connect to %s: %w", s.name, s.cause(err))
	}
	pattern := s.topic.Pattern("*")
	for _, topic := range answer.Topics {
		if there, _ := path.Match(pattern, *topic.Topic); there {
			return nil
		}
	}
	return fmt.Errorf("%s: no topic is called %s: create one, for example by kafka-topics.sh --create --topic %s, or add ?create=true to the address",
		s, pattern, s.topic.Pattern("order"))
}

// Close gives back the connections.
func (s *Sink) Close() { s.client.Close() }

// String returns the address without credentials and options.
func (s *Sink) String() string { return strings.TrimSuffix(s.name, "/") }

// Subscriber returns "kafka".
func (s *Sink) Subscriber() string { return "kafka" }
