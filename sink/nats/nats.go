// Package nats is a sink that publishes events to NATS JetStream, and a source that receives them.
package nats

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"slices"
	"strings"
	"sync"
	"sync/atomic"
	"time"

	"github.com/google/uuid"
	client "github.com/nats-io/nats.go"
	"github.com/nats-io/nats.go/jetstream"
	"github.com/synadia-io/orbit.go/jetstreamext"

	"github.com/outbox/outbox/dispatch"
	"github.com/outbox/outbox/event"
	"github.com/outbox/outbox/internal/repeats"
	"github.com/outbox/outbox/internal/replays"
	"github.com/outbox/outbox/sink"
	"github.com/outbox/outbox/sink/message"
)

// Scheme is that of nats:// and, with TLS, tls://. The path is the subject.
var Scheme = sink.Scheme{
	Names:   []string{"nats", "tls"},
	Example: "nats://a:4222,b:4222/outbox.event.{aggregate_type}.{aggregate_id}",
	Options: append([]sink.Option{
		{Name: "create", Default: "false", Help: "true: create the stream OUTBOX if no stream takes the subject"},
		{Name: "creds-file", Default: "", Help: "a file with the credentials of a user"},
		message.Format, sink.Group, sink.PasswordFile,
	}, sink.TLSOptions...),
	Open:    func(a *sink.Address, source string) (sink.Sink, error) { return open(a, source) },
	Receive: receive,
}

const (
	defaultSubject = "outbox.event.{aggregate_type}.{aggregate_id}"
	// answerWithin bounds the wait for an acknowledgement. It is not that of the handler's context:
	// cut off halfway, nobody would know whether the event is there.
	answerWithin = 10 * time.Second
	// longestSubject leaves room for the rest of a protocol line, of which a server takes 4096
	// bytes. It ends the connection if there are more.
	longestSubject = 3900
)

// Sink publishes each event and waits until the stream has it. The stream drops repeats by their
// Nats-Msg-Id. That is the event's public id, except in a replay, and if another sink of the process
// publishes to the same stream.
type Sink struct {
	conn    *client.Conn
	js      jetstream.JetStream
	subject message.Template
	create  bool
	dryRun  bool
	form    message.Form
	name    string
	task    string       // "publish to" and the name
	careful atomic.Int64 // until when events may be repeats, in Unix nanoseconds; 0: there was none yet
	session atomic.Pointer[session]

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
		reason = "the server refuses the login: check the user and the password of the address, or its creds-file: " + reason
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

func open(a *sink.Address, source string) (*Sink, error) {
	form := message.NewForm("ce-", source, a.Choice("format", message.Formats...))
	s, err := connect(a, "publish to")
	if err == nil && strings.ContainsAny(s.subject.Pattern(""), "*> ") {
		s.Close()
		return nil, errors.New("the subject of an event has no wildcards and no spaces")
	}
	if err != nil {
		return nil, err
	}
	s.form = form
	s.sharing = &sharing{js: s.js, subject: cmp.Or(a.Path, defaultSubject), filter: filterOf(s.subject)}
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
func connect(a *sink.Address, task string) (*Sink, error) {
	path := a.Path
	if path == "" {
		path = defaultSubject
	}
	subject, subjectErr := message.ParseTemplate(path)
	s := &Sink{subject: subject, create: a.Yes("create"), dryRun: a.DryRun, name: a.String(), servers: len(a.Hosts)}
	s.task = task + " " + s.name
	s.renew()
	opts := []client.Option{
		client.Name("outbox"), client.Timeout(2 * time.Second), client.PingInterval(5 * time.Second),
		client.RetryOnFailedConnect(true), client.MaxReconnects(-1), client.IgnoreAuthErrorAbort(), client.ReconnectWait(250 * time.Millisecond),
		client.ReconnectBufSize(-1), // else events are sent later that have been given up
		client.DisconnectErrHandler(func(_ *client.Conn, err error) {
			if err != nil {
				s.reason.Store(sink.Broken(err).Error())
			}
			s.renew()
		}),
		client.ReconnectErrHandler(s.notConnected),
		client.ErrorHandler(func(*client.Conn, *client.Subscription, error) {}), // else it prints them
	}
	if config := a.TLSFor("tls"); config != nil {
		opts = append(opts, client.Secure(config))
	}
	if user, password := a.Credentials(); user != "" {
		opts = append(opts, client.UserInfo(user, password))
	}
	if file := a.Text("creds-file"); file != "" {
		opts = append(opts, client.UserCredentials(file))
	}
	if err := errors.Join(subjectErr, a.Err()); err != nil {
		return nil, err
	}
	var servers []string
	for _, host := range a.Hosts {
		servers = append(servers, a.Scheme+"://"+host)
	}
	var err error
	if s.conn, err = client.Connect(strings.Join(servers, ","), opts...); err != nil {
		return nil, err
	}
	s.js, err = jetstream.New(s.conn, jetstream.WithDefaultTimeout(answerWithin), jetstream.WithPublishAsyncTimeout(answerWithin))
	return s, err
}

// Handle publishes one event.
func (s *Sink) Handle(ctx context.Context, e *event.Event) error {
	return s.send(ctx, e, s.message(ctx, e, s.shared()))()
}

// HandleBatch publishes many events: as a batch of the stream's if that allows one, and else those
// of one aggregate one after another.
func (s *Sink) HandleBatch(ctx context.Context, events []*event.Event) error {
	messages, shared := make([]*client.Msg, len(events)), s.shared()
	for i, e := range events {
		messages[i] = s.message(ctx, e, shared)
	}
	runs, n := message.Runs(events), 0
	if slices.ContainsFunc(runs, func(run []int) bool { return len(run) >= longRun }) {
		n = s.publishTogether(messages)
		runs = message.Runs(events[n:])
	}
	var failed dispatch.BatchError
	message.PublishRuns(runs, func(i int) func() error { return s.send(ctx, events[n+i], messages[n+i]) }, func(i int, err error) { failed.Fail(n+i, err) })
	return failed.Err()
}

func (s *Sink) shared() bool { return s.sharing.isShared(time.Now().Add(-aloneFor)) }

func (s *Sink) message(ctx context.Context, e *event.Event, shared bool) *client.Msg {
	subject := s.subject.For(e)
	headers, body := s.form.Render(ctx, e)
	headers = append(headers, message.Header{Name: jetstream.MsgIDHeader, Value: messageID(e, subject, replays.From(ctx), shared)})
	m := &client.Msg{Subject: subject, Data: body, Header: make(client.Header, len(headers))}
	values := make([]string, len(headers)) // one allocation
	for i, h := range headers {
		values[i] = h.Value
		m.Header[h.Name] = values[i : i+1 : i+1] // not Set: it would change the letters
	}
	return m
}

const (
	// longRun is how many events of one aggregate are worth a batch of the stream's.
	longRun = 5
	// firstCare is how long a worker can repeat the events of one that was killed, and laterCare
	// how long those of a batch without an answer can come again. The stream drops a repeat only if
	// it comes by itself.
	firstCare, laterCare = time.Second, 30 * time.Second
)

// publishTogether publishes messages as a batch of the stream's, if that is possible now. It
// returns how many are there for sure. The server stops at the first that it does not take.
func (s *Sink) publishTogether(messages []*client.Msg) (n int) {
	s.careful.CompareAndSwap(0, time.Now().Add(firstCare).UnixNano())
	if time.Now().UnixNano() < s.careful.Load() || !s.batches() || slices.ContainsFunc(messages, s.tooLarge) {
		return 0
	}
	n, err := s.publishBatch(messages)
	if err != nil || n < len(messages) { // that of only a part is no error for the client
		s.careful.Store(time.Now().Add(laterCare).UnixNano())
	}
	return n
}

func (s *Sink) publishBatch(messages []*client.Msg) (n int, err error) {
	batch, err := jetstreamext.NewFastPublisher(s.js, jetstreamext.FastPublishFlowControl{Flow: 100, MaxOutstandingAcks: 3, AckTimeout: answerWithin / 2})
	if err != nil {
		return 0, err
	}
	last := len(messages) - 1
	for _, m := range messages[:last] {
		ack, err := batch.AddMsg(m)
		if err != nil {
			return n, err
		}
		n = int(ack.AckSequence) // all up to there are stored
	}
	ctx, cancel := context.WithTimeout(s.session.Load().ctx, answerWithin)
	defer cancel()
	ack, err := batch.CommitMsg(ctx, messages[last])
	if err != nil {
		return n, err
	}
	return int(ack.BatchSize), nil
}

// batches reports whether one stream takes all events, and takes them in batches.
func (s *Sink) batches() bool {
	session := s.session.Load()
	session.once.Do(func() {
		ctx, cancel := context.WithTimeout(session.ctx, answerWithin)
		defer cancel()
		pattern := s.subject.Pattern("*")
		name, err := s.js.StreamNameBySubject(ctx, pattern)
		if err != nil {
			return
		}
		if stream, err := s.js.Stream(ctx, name); err == nil {
			config := stream.CachedInfo().Config
			session.batches = config.AllowBatchPublish && slices.ContainsFunc(config.Subjects, func(of string) bool { return covers(of, pattern) })
		}
	})
	return session.batches
}

// covers reports whether a subject of a stream includes all that a pattern does.
func covers(subject, pattern string) bool {
	of, want := strings.Split(subject, "."), strings.Split(pattern, ".")
	for i, token := range of {
		switch {
		case i == len(want):
			return false
		case token == ">":
			return true
		case token != "*" && token != want[i]:
			return false
		}
	}
	return len(of) == len(want)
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
	sent := time.Now()
	ack, err := s.js.PublishMsgAsync(m)
	return func() error {
		if err == nil {
			select {
			case stored := <-ack.Ok():
				if !stored.Duplicate {
					return nil
				}
				// The first copy may be another sink's, if an operator has just joined two streams.
				if m.Header.Get(jetstream.MsgIDHeader) == e.PublicID.String() && s.sharing.isShared(sent) {
					return s.send(ctx, e, s.message(ctx, e, true))()
				}
				s.dropped(e, stored.Stream)
			case err = <-ack.Err():
			}
		}
		return s.explain(m, err)
	}
}

// explain says what an error means for the event.
func (s *Sink) explain(m *client.Msg, err error) error {
	switch {
	case err == nil:
		return nil
	case errors.Is(err, client.ErrMaxPayload):
		return dispatch.Undeliverable(fmt.Errorf("%s: the message has %d bytes, and the server takes %d", s.task, m.Size(), s.conn.MaxPayload()))
	case errors.Is(err, jetstream.ErrNoStreamResponse), errors.Is(err, client.ErrNoResponders), errors.Is(err, jetstream.ErrStreamNotFound):
		return sink.Later(fmt.Errorf("%s: no stream takes the subject %s: create one, for example by nats stream add OUTBOX --subjects '%s', or add ?create=true to the address",
			s.task, withoutID(m.Subject), s.subject.Pattern("*")))
	case errors.Is(err, jetstream.ErrStreamMessageExceedsMaximum):
		return dispatch.Undeliverable(fmt.Errorf("%s: the message has %d bytes, and its stream takes fewer (max_msg_size)", s.task, m.Size()))
	case !s.conn.IsConnected():
		return dispatch.Unavailable(fmt.Errorf("%s: not connected: %w", s.task, s.away()))
	}
	refused, _ := errors.AsType[*jetstream.APIError](err)
	switch {
	case errors.Is(err, jetstream.ErrAsyncPublishTimeout):
		err = fmt.Errorf("no acknowledgement within %s: is the server's disk full? Its log says why", answerWithin)
	case refused != nil && slices.Contains(ofServer, refused.ErrorCode):
		err = fmt.Errorf("the server has no room for messages: free some, or raise its limits for JetStream: %w", err)
	case refused != nil: // other streams may have room
		return sink.Later(fmt.Errorf("%s: %w", s.task, err))
	}
	return dispatch.Unavailable(fmt.Errorf("%s: %w", s.task, err))
}

// withoutID returns a subject with * in place of the aggregate's id, so that the log need not have
// the same error for each aggregate.
func withoutID(subject string) string {
	tokens := strings.Split(subject, ".")
	for i, token := range tokens {
		if uuid.Validate(token) == nil {
			tokens[i] = "*"
		}
	}
	return strings.Join(tokens, ".")
}

// ofServer are the errors of a server that has no room for any stream: insufficient resources, and
// those of the account, the memory and the storage.
var ofServer = []jetstream.ErrorCode{10023, 10002, 10028, 10047}

// Check reports whether the server answers, takes the credentials, and has a stream for the
// subject. It creates the stream if the address says so.
func (s *Sink) Check(ctx context.Context) error {
	before := s.refused.Load() // the server can be back since
	for !s.conn.IsConnected() {
		select {
		case <-ctx.Done():
			return fmt.Errorf("connect to %s: %w", s.name, s.away())
		case <-time.After(20 * time.Millisecond):
			if s.refused.Load() >= before+int64(s.servers) {
				return fmt.Errorf("connect to %s: %w", s.name, s.away())
			}
		}
	}
	pattern := s.subject.Pattern("*")
	_, err := s.js.StreamNameBySubject(ctx, pattern)
	if errors.Is(err, jetstream.ErrStreamNotFound) && s.create {
		if s.dryRun {
			return nil
		}
		_, err = s.js.CreateStream(ctx, jetstream.StreamConfig{
			Name: "OUTBOX", Subjects: []string{pattern}, Storage: jetstream.FileStorage,
			Duplicates:        10 * time.Minute, // the second retry comes after six
			AllowBatchPublish: true,
		})
	}
	if errors.Is(err, jetstream.ErrJetStreamNotEnabled) {
		return fmt.Errorf("connect to %s: the server keeps no streams: start it with JetStream (nats-server -js)", s.name)
	}
	return s.explain(client.NewMsg(pattern), err)
}

// Close gives back the connection.
func (s *Sink) Close() {
	openSinks.Delete(s.sharing)
	s.conn.Close()
	s.session.Load().end()
}

// String returns the address without credentials and options.
func (s *Sink) String() string { return strings.TrimSuffix(s.name, "/") }

// Subscriber returns "nats".
func (s *Sink) Subscriber() string { return "nats" }
