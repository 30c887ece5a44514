package redis

import (
	"errors"
	"sync/atomic"
	"time"

	client "github.com/redis/go-redis/v9"
	"github.com/redis/go-redis/v9/logging"

	"github.com/outbox/outbox/sink"
	"github.com/outbox/outbox/sink/internal/broker"
	"github.com/outbox/outbox/sink/message"
)

// Scheme handles redis:// addresses, and rediss:// for TLS. The path is the database number.
var Scheme = SchemeWith(nil)

// SchemeWith returns [Scheme] with a hook for custom settings, such as a cloud provider's token
// login. configure is called for each new client, with the options built from the address. It may
// be nil.
func SchemeWith(configure func(*client.UniversalOptions)) sink.Scheme {
	return sink.Scheme{
		Names:   []string{"redis", "rediss"},
		Example: "redis://user:password@host:6379/0?stream=outbox.event.{aggregate_type}",
		Options: append([]sink.Option{
			{Name: "stream", Default: "outbox.event.{aggregate_type}", Help: "the stream, with {aggregate_type}, {aggregate_id} or {type}"},
			{Name: "maxlen", Default: "0", Help: "about how many entries a stream keeps; 0: all"},
			{Name: "replicas", Default: "", Help: "how many replicas must have an event before it counts as delivered; default: those that are connected"},
			{Name: "primary", Default: "", Help: "the name by which Sentinel knows the primary; the hosts are then those of the sentinels"},
			{Name: "sentinel-password-file", Default: "", Help: "a file with the password of the sentinels"},
			broker.Ordered, message.Format, sink.Group, sink.PasswordFile,
		}, sink.TLSOptions...),
		Open:    func(a *sink.Address, source string) (sink.Sink, error) { return open(a, source, configure) },
		Receive: func(a *sink.Address) (sink.Source, error) { return receive(a, configure) },
	}
}

const (
	// responseTimeout limits each dial, read and write.
	responseTimeout = 5 * time.Second
	// poolSize is the number of connections to each server.
	poolSize = 8
)

// redisSink adds each event to a stream, with the message's headers as fields and its body as the
// field "data". The events of a batch that go to the same stream are added atomically, in one
// MULTI.
type redisSink struct {
	connector *connector
	stream    message.Template
	maxLen    int64
	form      message.Form
	name      string

	broker.Watch
	broker.PartialCheck
	caughtUp atomic.Bool // whether the last WAIT found enough replicas
}

func open(a *sink.Address, source string, configure func(*client.UniversalOptions)) (*redisSink, error) {
	stream, streamErr := message.ParseTemplate(a.Text("stream"))
	connector, err := newConnector(a, configure)
	s := &redisSink{
		connector: connector,
		stream:    stream,
		maxLen:    int64(a.Number("maxlen")),
		form:      message.NewForm("ce_", source, a.Choice("format", message.Formats...)),
		name:      a.String(),
	}
	s.Watch = broker.Watch{Send: s.add, Check: s.form.Check}
	orderErr := broker.CheckOrder(a, a.Text("stream"))
	err = errors.Join(streamErr, orderErr, err, a.Err())
	if err != nil {
		return nil, err
	}
	return s, nil
}

// Quiet disables the log of the go-redis client for the whole process. The sink's errors carry the
// same information.
func Quiet() { logging.Disable() }

// Close closes the connections. Deliveries that still wait for Redis fail, as do later ones.
func (s *redisSink) Close() {
	s.Watch.Close()
	broker.Close(s.connector.close)
}

// String returns the address without credentials and options.
func (s *redisSink) String() string { return s.name }

// Subscriber returns "redis".
func (s *redisSink) Subscriber() string { return "redis" }
