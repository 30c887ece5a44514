// Package redis is a sink that adds events to Redis Streams, and a source that receives them.
package redis

import (
	"context"
	"errors"
	"fmt"
	"strconv"
	"strings"
	"time"

	client "github.com/redis/go-redis/v9"
	"github.com/redis/go-redis/v9/logging"

	"github.com/outbox/outbox/dispatch"
	"github.com/outbox/outbox/event"
	"github.com/outbox/outbox/sink"
	"github.com/outbox/outbox/sink/message"
)

// Scheme is that of redis:// and, with TLS, rediss://. The path is the number of the database.
var Scheme = sink.Scheme{
	Names:   []string{"redis", "rediss"},
	Example: "redis://user:password@host:6379/0?stream=outbox.event.{aggregate_type}",
	Options: append([]sink.Option{
		{Name: "stream", Default: "outbox.event.{aggregate_type}", Help: "the stream, with {aggregate_type}, {aggregate_id} or {type}"},
		{Name: "maxlen", Default: "0", Help: "about how many entries a stream keeps; 0: all"},
		message.Format, sink.Group, sink.PasswordFile,
	}, sink.TLSOptions...),
	Open:    func(a *sink.Address, source string) (sink.Sink, error) { return open(a, source) },
	Receive: receive,
}

// answerWithin bounds the wait for Redis. It is not that of the handler's context: cut off halfway,
// nobody would know whether the events are there.
const answerWithin = 5 * time.Second

// Sink adds each event to a stream, with its headers as fields and its data as the field "data".
// The events of a batch are one MULTI: all are there, or none.
type Sink struct {
	client *client.Client
	stream message.Template
	maxLen int64
	form   message.Form
	name   string
}

func open(a *sink.Address, source string) (*Sink, error) {
	stream, err := message.ParseTemplate(a.Text("stream"))
	user, password := a.Credentials()
	number, numberErr := 0, error(nil)
	if a.Path != "" {
		if number, numberErr = strconv.Atoi(a.Path); numberErr != nil {
			numberErr = errors.New("the path is the number of the database, such as /0")
		}
	}
	if len(a.Hosts) > 1 {
		err = errors.Join(err, errors.New("only one host is possible"))
	}
	host := a.Hosts[0]
	if !strings.Contains(host, ":") {
		host += ":6379"
	}
	opts := &client.Options{
		Addr: host, Username: user, Password: password, DB: number, ClientName: "outbox",
		DialTimeout: answerWithin, ReadTimeout: answerWithin, WriteTimeout: answerWithin,
		MaxRetries: -1, // the client would send again what has been carried out
		PoolSize:   8, DialerRetries: 1, DisableIdentity: true,
		TLSConfig: a.TLSFor("rediss"),
	}
	s := &Sink{stream: stream, maxLen: int64(a.Number("maxlen")), form: message.NewForm("ce_", source, a.Choice("format", message.Formats...)), name: a.String()}
	if err = errors.Join(err, numberErr, a.Err()); err != nil {
		return nil, err
	}
	s.client = client.NewClient(opts)
	return s, nil
}

// Handle adds one event.
func (s *Sink) Handle(ctx context.Context, e *event.Event) error {
	return s.add(ctx, []*event.Event{e})[0]
}

// HandleBatch adds many events at once.
func (s *Sink) HandleBatch(ctx context.Context, events []*event.Event) error {
	var failed dispatch.BatchError
	for i, err := range s.add(ctx, events) {
		failed.Fail(i, err)
	}
	return failed.Err()
}

func (s *Sink) add(ctx context.Context, events []*event.Event) []error {
	asking, cancel := context.WithTimeout(context.WithoutCancel(ctx), 2*answerWithin)
	defer cancel()
	answers, err := s.client.TxPipelined(asking, func(p client.Pipeliner) error {
		for _, e := range events {
			headers, body := s.form.Render(ctx, e)
			values := make([]string, 0, 2*len(headers)+2)
			for _, h := range headers {
				values = append(values, h.Name, h.Value)
			}
			values = append(values, "data", string(body))
			p.XAdd(asking, &client.XAddArgs{Stream: s.stream.For(e), MaxLen: s.maxLen, Approx: s.maxLen > 0, Values: values})
		}
		return nil
	})
	errs := make([]error, len(events))
	for i := range events {
		if i < len(answers) && err != nil {
			errs[i] = s.explain(events[i], answers[i].Err())
		} else {
			errs[i] = s.explain(events[i], err)
		}
	}
	return errs
}

// ofServer begin the errors of a server that would refuse any event now.
var ofServer = []string{"LOADING", "READONLY", "OOM", "MISCONF", "NOAUTH", "WRONGPASS", "NOPERM", "MASTERDOWN", "CLUSTERDOWN", "BUSY", "EXECABORT", "NOREPLICAS"}

// explain says what an error means for the event.
func (s *Sink) explain(e *event.Event, err error) error {
	if err == nil {
		return nil
	}
	explained := fmt.Errorf("add to %s: %w", s.name, sink.Broken(err))
	if _, answered := errors.AsType[client.Error](err); !answered {
		return dispatch.Unavailable(explained)
	}
	for _, prefix := range ofServer {
		if client.HasErrorPrefix(err, prefix) {
			return dispatch.Unavailable(explained)
		}
	}
	if client.HasErrorPrefix(err, "WRONGTYPE") {
		return sink.Later(fmt.Errorf("add to %s: the key %s is no stream: rename it, or choose another name by the option stream: %w", s.name, s.stream.For(e), err))
	}
	return explained
}

// Check reports whether Redis answers and takes the credentials.
func (s *Sink) Check(ctx context.Context) error {
	if err := s.client.Ping(ctx).Err(); err != nil {
		return fmt.Errorf("connect to %s: %w", s.name, sink.Broken(err))
	}
	return nil
}

// Quiet ends the client's own log, in the whole program. The errors say the same.
func Quiet() { logging.Disable() }

// Close gives back the connections.
func (s *Sink) Close() { _ = s.client.Close() }

// String returns the address without credentials and options.
func (s *Sink) String() string { return s.name }

// Subscriber returns "redis".
func (s *Sink) Subscriber() string { return "redis" }
