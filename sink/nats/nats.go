// Package nats is a sink that publishes events to NATS JetStream, and a source that receives them.
package nats

import (
	"cmp"
	"context"
	"crypto/tls"
	"crypto/x509"
	"errors"
	"fmt"
	"math"
	"slices"
	"strings"
	"sync"
	"sync/atomic"
	"time"

	client "github.com/nats-io/nats.go"
	"github.com/nats-io/nats.go/jetstream"

	"github.com/outbox/outbox/dispatch"
	"github.com/outbox/outbox/event"
	"github.com/outbox/outbox/internal/lib/groups"
	"github.com/outbox/outbox/internal/lib/repeats"
	"github.com/outbox/outbox/internal/lib/replays"
	"github.com/outbox/outbox/sink"
	"github.com/outbox/outbox/sink/cloudevent"
	"github.com/outbox/outbox/sink/internal/broker"
	"github.com/outbox/outbox/sink/message"
)

// Scheme is that of nats:// and, with TLS, tls://. The path is the subject.
var Scheme = SchemeWith()

// SchemeWith is [Scheme] with options of the client, such as for a login by an NKey. They apply
// after those of the address. The sink keeps its own handlers for errors and disconnections.
func SchemeWith(opts ...client.Option) sink.Scheme {
	return sink.Scheme{
		Names:   []string{"nats", "tls"},
		Example: "nats://a:4222,b:4222/outbox.event.{aggregate_type}.{aggregate_id}",
		Options: append([]sink.Option{
			{Name: "create", Default: "false", Help: "true: create the stream OUTBOX if no stream takes the subject"},
			{Name: "creds-file", Default: "", Help: "a file with the credentials of a user"},
			message.Format, sink.Group, sink.PasswordFile,
		}, sink.TLSOptions...),
		Open:    func(a *sink.Address, source string) (sink.Sink, error) { return open(a, source, opts) },
		Receive: func(a *sink.Address) (sink.Source, error) { return receive(a, opts) },
	}
}

const (
	defaultSubject = "outbox.event.{aggregate_type}.{aggregate_id}"
	// answerWithin bounds the wait for an acknowledgement.
	answerWithin = 10 * time.Second
	// longestSubject leaves room for the rest of a protocol line, of which a server takes 4096
	// bytes. It ends the connection if there are more.
	longestSubject = 3900
)

// Sink publishes each event and waits until the stream has it. The stream drops repeats by their
// Nats-Msg-Id. That is the event's public id, except in a replay, in a named group, and if another
// sink of the process publishes to the same stream.
type Sink struct {
	conn    *client.Conn
	js      jetstream.JetStream
	subject message.Template
	filter  string // matches all subjects of the template
	create  bool
	dryRun  bool
	form    message.Form
	name    string
	task    string       // "publish to" and the name
	careful atomic.Int64 // until when events may be repeats, in Unix nanoseconds; 0: there was none yet
	session atomic.Pointer[session]

	watch     broker.Watch
	denials   denials
	lookups   lookups
	unchecked broker.Unchecked

	sharing *sharing                            // nil for a source
	dropped func(e *event.Event, stream string) // logs a duplicate

	servers int          // how many the address names
	refused atomic.Int64 // attempts to connect that have failed
	reason  atomic.Value // why the last of them did: a string
}

// session lasts until the connection is lost. The client would go on waiting for the answers to a
// batch, which cannot come.
type session struct {
	ctx context.Context
	end context.CancelFunc

	once    sync.Once // the server may be another one
	batches bool

	deaf      atomic.Pointer[error] // why the user gets no answers; nil: it does
	reconnect sync.Once
}

// renew begins a session, and ends the last one.
func (s *Sink) renew() {
	ctx, end := context.WithCancel(context.Background())
	if last := s.session.Swap(&session{ctx: ctx, end: end}); last != nil {
		last.end()
	}
}

// notConnected takes in why an attempt to connect has failed. The client forgets that at once.
func (s *Sink) notConnected(_ *client.Conn, err error) {
	if err == nil || errors.Is(err, client.ErrNoServers) { // the next attempt says more
		return
	}
	reason := sink.Broken(err).Error()
	if errors.Is(err, client.ErrAuthorization) || errors.Is(err, client.ErrAuthExpired) || errors.Is(err, client.ErrAuthRevoked) {
		reason = "the server refuses the login: check the user and the password or token of the address, or its creds-file: " + reason
	}
	s.reason.Store(reason)
	s.refused.Add(1)
}

// away says why the server cannot be reached.
func (s *Sink) away() error {
	if reason, ok := s.reason.Load().(string); ok {
		return errors.New(reason)
	}
	return errors.New("no answer")
}

func open(a *sink.Address, source string, own []client.Option) (*Sink, error) {
	form := message.NewForm("ce-", source, a.Choice("format", message.Formats...))
	s, err := connect(a, "publish to", own)
	if err == nil && strings.ContainsAny(s.subject.Pattern(""), "*> ") {
		s.Close()
		return nil, errors.New("the subject of an event has no wildcards and no spaces")
	}
	if err != nil {
		return nil, err
	}
	s.form = form
	s.sharing = &sharing{js: s.js, subject: cmp.Or(a.Path, defaultSubject), filter: s.filter}
	openSinks.Store(s.sharing, nil)
	var logged repeats.Log
	s.dropped = func(e *event.Event, stream string) {
		if !logged.Lately(stream, time.Now()) {
			a.Log.Warn().Stringer("sink", s).Str("stream", stream).Int64("event_id", e.ID).
				Msg("duplicate_dropped: the stream has had this event; that is right after a crash or an outage")
		}
	}
	return s, nil
}

// connect returns a sink that knows its server, and nothing of the events. task is what its errors
// say that it does.
func connect(a *sink.Address, task string, own []client.Option) (*Sink, error) {
	path := a.Path
	if path == "" {
		path = defaultSubject
	}
	subject, subjectErr := message.ParseTemplate(path)
	s := &Sink{subject: subject, filter: broker.Filter(subject), create: a.Yes("create"), dryRun: a.DryRun, name: a.String(), servers: len(a.Hosts)}
	s.task = task + " " + s.name
	s.renew()
	opts := []client.Option{
		client.Name("outbox"), client.Timeout(2 * time.Second), client.PingInterval(5 * time.Second),
		client.RetryOnFailedConnect(true), client.MaxReconnects(-1), client.IgnoreAuthErrorAbort(), client.ReconnectWait(250 * time.Millisecond),
	}
	opts = append(slices.Concat(opts, login(a), own),
		client.ReconnectBufSize(-1), // else events are sent later that have been given up
		client.DisconnectErrHandler(func(_ *client.Conn, err error) {
			if err != nil {
				s.reason.Store(sink.Broken(err).Error())
			}
			s.renew()
		}),
		client.ReconnectErrHandler(s.notConnected),
		client.ErrorHandler(func(_ *client.Conn, _ *client.Subscription, err error) {
			if subject := s.denials.note(err); subject != "" && covers(s.filter, subject) {
				s.careful.Store(time.Now().Add(laterCare).UnixNano()) // a batch would end at that subject
			}
			if reason := forbiddenAnswers(err); reason != nil {
				s.session.Load().deaf.Store(&reason)
			}
		}),
	)
	if err := errors.Join(subjectErr, a.Err()); err != nil {
		return nil, err
	}
	var servers []string
	for _, host := range a.Hosts {
		servers = append(servers, a.Scheme+"://"+host)
	}
	var err error
	s.conn, err = client.Connect(strings.Join(servers, ","), opts...)
	if err != nil {
		return nil, err
	}
	s.js, err = jetstream.New(s.conn, jetstream.WithDefaultTimeout(answerWithin), jetstream.WithPublishAsyncTimeout(answerWithin),
		jetstream.WithPublishAsyncMaxPending(math.MaxInt32)) // forbidden messages count until their timeout
	return s, err
}

// login returns the options that say who connects. They read their files for each connection.
func login(a *sink.Address) (opts []client.Option) {
	if config := a.FreshTLS("tls"); config != nil {
		var certificate client.TLSCertHandler
		if a.Text("cert-file") != "" {
			certificate = func() (tls.Certificate, error) { return config().Certificates[0], nil }
		}
		opts = append(opts, client.ClientTLSConfig(certificate, func() (*x509.CertPool, error) { return config().RootCAs, nil }))
	}
	credentials := a.FreshCredentials()
	user, password := credentials()
	if user != "" {
		opts = append(opts, client.UserInfoHandler(credentials))
	}
	if (user == "") != (password == "") { // one word alone can be a token
		opts = append(opts, client.TokenHandler(func() string { return cmp.Or(credentials()) }))
	}
	if file := a.Text("creds-file"); file != "" {
		opts = append(opts, credsFile(file))
	}
	return opts
}

// Handle publishes one event.
func (s *Sink) Handle(ctx context.Context, e *event.Event) error {
	return s.watch.One(ctx, e, s.publish)
}

// HandleBatch publishes many events: as a batch of the stream's if that allows one, and else those
// of one aggregate one after another.
func (s *Sink) HandleBatch(ctx context.Context, events []*event.Event) error {
	return s.watch.Batch(ctx, events, s.publish)
}

func (s *Sink) publish(ctx context.Context, events []*event.Event) []error {
	messages := make([]*client.Msg, len(events))
	shared := groups.From(ctx) != "" || s.sharing.isShared(time.Now().Add(-aloneFor))
	for i, e := range events {
		messages[i] = s.message(ctx, e, shared)
	}
	runs := message.Runs(events)
	n := 0
	if slices.ContainsFunc(runs, func(run []int) bool { return len(run) >= longRun }) {
		n = s.publishTogether(messages)
		runs = message.Runs(events[n:])
	}
	errs := make([]error, len(events))
	message.PublishRuns(runs, func(i int) func() error { return s.send(ctx, events[n+i], messages[n+i]) }, func(i int, err error) { errs[n+i] = err })
	return errs
}

func (s *Sink) message(ctx context.Context, e *event.Event, shared bool) *client.Msg {
	subject := s.subject.For(e)
	headers, body := s.form.Render(ctx, e)
	if binary := s.form.ContentType() != cloudevent.ContentType; binary && headers[0].Name == "content-type" {
		headers = append(headers, message.Header{Name: "ce-datacontenttype", Value: headers[0].Value}) // the binding has no content-type
	}
	headers = append(headers, message.Header{Name: jetstream.MsgIDHeader, Value: messageID(e, subject, replays.From(ctx), groups.From(ctx), shared)})
	m := &client.Msg{Subject: subject, Data: body, Header: make(client.Header, len(headers))}
	values := make([]string, len(headers)) // one allocation
	for i, h := range headers {
		values[i] = h.Value
		m.Header[h.Name] = values[i : i+1 : i+1] // not Set: it would change the letters
	}
	return m
}

func (s *Sink) tooLarge(m *client.Msg) bool {
	if len(m.Subject) > longestSubject {
		return true
	}
	limit := s.conn.MaxPayload()
	return limit > 0 && int64(m.Size()-len(m.Subject)-len(m.Reply)) > limit
}

// send publishes a message, and returns what waits for the acknowledgement.
func (s *Sink) send(ctx context.Context, e *event.Event, m *client.Msg) (answer func() error) {
	if n := len(m.Subject); n > longestSubject {
		return func() error {
			return dispatch.Undeliverable(fmt.Errorf("%s: the subject would have %d bytes, and at most %d are possible", s.task, n, longestSubject))
		}
	}
	if s.tooLarge(m) {
		return func() error { return s.explain(m, client.ErrMaxPayload) }
	}
	if err := context.Cause(ctx); err != nil {
		return func() error { return s.explain(m, err) }
	}
	sent := time.Now()
	if err := s.stillNoStream(ctx, m, sent); err != nil {
		return func() error { return err }
	}
	ack, err := s.js.PublishMsgAsync(m)
	if err != nil {
		return func() error { return s.explain(m, err) }
	}
	return func() error {
		stored, err := s.await(ctx, ack, sent)
		switch {
		case errors.Is(err, jetstream.ErrNoStreamResponse), errors.Is(err, client.ErrNoResponders):
			return s.whyNoStream(ctx, m)
		case errors.Is(err, jetstream.ErrAsyncPublishTimeout):
			return s.whySilent(ctx, m, err)
		case err != nil:
			return s.explain(m, err)
		case !stored.Duplicate:
		case m.Header.Get(jetstream.MsgIDHeader) == e.PublicID.String() && s.sharing.isShared(sent):
			// The first copy may be another sink's, if an operator has just joined two streams.
			return s.send(ctx, e, s.message(ctx, e, true))()
		default:
			s.dropped(e, stored.Stream)
		}
		s.watch.Confirmed()
		return nil
	}
}

// await waits for an acknowledgement, until the server forbids the subject, or until ctx ends. The
// client fails its futures when it loses the connection, but not when the connection is closed.
func (s *Sink) await(ctx context.Context, ack jetstream.PubAckFuture, sent time.Time) (*jetstream.PubAck, error) {
	for {
		next, err := s.denials.since(sent, ack.Msg().Subject)
		if err != nil {
			return nil, err
		}
		select {
		case stored := <-ack.Ok():
			return stored, nil
		case err := <-ack.Err():
			return nil, err
		case <-ctx.Done():
			return nil, context.Cause(ctx)
		case <-next:
		}
	}
}

// Close closes the connection. Deliveries that still wait for the server fail, as do later ones.
func (s *Sink) Close() {
	s.watch.Close()
	openSinks.Delete(s.sharing)
	broker.Close(s.conn.Close)
	s.session.Load().end()
}

// String returns the address without credentials and options.
func (s *Sink) String() string { return strings.TrimSuffix(s.name, "/") }

// Subscriber returns "nats".
func (s *Sink) Subscriber() string { return "nats" }
