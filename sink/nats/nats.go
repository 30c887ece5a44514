package nats

import (
	"cmp"
	"context"
	"crypto/tls"
	"crypto/x509"
	"errors"
	"fmt"
	"math"
	"net/textproto"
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
	"github.com/outbox/outbox/internal/lib/handlerctx"
	"github.com/outbox/outbox/internal/lib/jsonscan"
	"github.com/outbox/outbox/internal/lib/repeats"
	"github.com/outbox/outbox/sink"
	"github.com/outbox/outbox/sink/cloudevent"
	"github.com/outbox/outbox/sink/internal/broker"
	"github.com/outbox/outbox/sink/message"
)

// Scheme handles nats:// addresses, and tls:// for TLS. The path is the subject.
var Scheme = SchemeWith()

// SchemeWith returns [Scheme] with additional client options, such as an NKey login. They are
// applied after the options from the address, but cannot replace the sink's handlers for errors and
// disconnections.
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
	// responseTimeout limits the wait for an acknowledgement or an API response.
	responseTimeout = 10 * time.Second
	// maxSubjectBytes leaves space for the rest of the protocol line. The server closes the
	// connection if that line exceeds 4096 bytes.
	maxSubjectBytes = 3900
)

// natsSink publishes each event and waits for the stream's acknowledgement. The stream drops
// duplicates by their Nats-Msg-Id. That header is the event's public id, except in a replay, in a
// named group, and if another sink of the process publishes to the same stream.
type natsSink struct {
	conn    *client.Conn
	js      jetstream.JetStream
	subject message.Template
	filter  string // matches all subjects of the template
	create  bool
	dryRun  bool
	form    message.Form
	name    string
	servers string // the URLs of the hosts in the address, separated by commas
	// errPrefix is "publish to" or "receive from", followed by name.
	errPrefix string
	// noBatchUntil disables JetStream batches until this time, in Unix nanoseconds. It is zero
	// before the first call of tryPublishBatch.
	noBatchUntil atomic.Int64
	session      atomic.Pointer[session]

	broker.Watch
	broker.PartialCheck
	denials denials
	lookups lookupCache

	// sharing and logDuplicate are nil if the natsSink only provides the connection of a source.
	sharing      *sharing
	logDuplicate func(e *event.Event, stream string)

	serverCount      int          // the number of hosts in the address
	connectFailures  atomic.Int64 // the number of failed attempts to connect
	disconnectReason atomic.Value // the latest connection error, as a string
	// lastRound holds the errors of the latest attempts to connect, one for each known server. Only
	// the client's callbacks use it, which run one at a time.
	lastRound []string
}

// session holds the state of one connection to a server. Its context is canceled when the
// connection is lost, because the client would keep waiting for the acknowledgements of a batch.
type session struct {
	ctx context.Context
	end context.CancelFunc

	// Each session checks the support for batches again, since it may use a different server.
	checkBatches    sync.Once
	supportsBatches bool

	// repliesDenied is set once the server has denied the subscription to replies.
	repliesDenied atomic.Pointer[error]
	reconnect     sync.Once
}

// renewSession starts a new session and cancels the previous one.
func (s *natsSink) renewSession() {
	ctx, end := context.WithCancel(context.Background())
	last := s.session.Swap(&session{ctx: ctx, end: end})
	if last != nil {
		last.end()
	}
}

// recordConnectFailure records why an attempt to connect failed. The client does not keep the
// error. It tries all servers in turn, including advertised ones, so the latest error alone could
// hide the cause.
func (s *natsSink) recordConnectFailure(conn *client.Conn, err error) {
	if err == nil || errors.Is(err, client.ErrNoServers) { // the next attempt has a clearer error
		return
	}
	reason := sink.Broken(err).Error()
	if errors.Is(err, client.ErrAuthorization) || errors.Is(err, client.ErrAuthExpired) || errors.Is(err, client.ErrAuthRevoked) {
		reason = "the server refuses the login: check the user and the password or token of the address, or its creds-file: " + reason
	}
	s.lastRound = append(s.lastRound, reason)
	s.lastRound = s.lastRound[max(0, len(s.lastRound)-len(conn.Servers())):]
	reasons := slices.Compact(slices.Sorted(slices.Values(s.lastRound)))
	s.disconnectReason.Store(strings.Join(reasons, "; "))
	s.connectFailures.Add(1)
}

// connectionError returns the latest known reason why the server is unreachable.
func (s *natsSink) connectionError() error {
	if reason, ok := s.disconnectReason.Load().(string); ok {
		return errors.New(reason)
	}
	return errors.New("no answer")
}

func open(a *sink.Address, source string, userOpts []client.Option) (*natsSink, error) {
	form := message.NewForm("ce-", source, a.Choice("format", message.Formats...))
	s, err := connect(a, "publish to", userOpts)
	if err == nil && strings.ContainsAny(s.subject.Pattern(""), "*> ") {
		s.Close()
		return nil, errors.New("the subject must not contain wildcards or spaces")
	}
	if err != nil {
		return nil, err
	}

	s.form = form
	s.Watch = broker.Watch{Send: s.publish, Check: s.checkAttributes}
	s.sharing = &sharing{js: s.js, subject: cmp.Or(a.Path, defaultSubject), filter: s.filter}
	openSinks.Store(s.sharing, nil)
	var logged repeats.Log
	s.logDuplicate = func(e *event.Event, stream string) {
		if !logged.Lately(stream, time.Now()) {
			a.Log.Warn().Stringer("sink", s).Str("stream", stream).Int64("event_id", e.ID).
				Msg("duplicate_dropped: the stream has already received this event, which is expected after a crash or an outage")
		}
	}
	return s, nil
}

// connect returns a natsSink with only the settings that sinks and sources share. action, such as
// "publish to", begins its error messages.
func connect(a *sink.Address, action string, userOpts []client.Option) (*natsSink, error) {
	subject, subjectErr := message.ParseTemplate(cmp.Or(a.Path, defaultSubject))
	s := &natsSink{
		subject:     subject,
		filter:      broker.Filter(subject),
		create:      a.Yes("create"),
		dryRun:      a.DryRun,
		name:        a.String(),
		serverCount: len(a.Hosts),
	}
	s.errPrefix = action + " " + s.name
	s.renewSession()

	opts := []client.Option{
		client.Name("outbox"),
		client.Timeout(2 * time.Second),
		client.PingInterval(5 * time.Second),
		client.RetryOnFailedConnect(true),
		client.MaxReconnects(-1),
		client.IgnoreAuthErrorAbort(),
		client.ReconnectWait(250 * time.Millisecond),
	}
	opts = append(slices.Concat(opts, loginOptions(a), userOpts),
		// A reconnect buffer would later send events that were already reported as failed.
		client.ReconnectBufSize(-1),
		client.DisconnectErrHandler(func(_ *client.Conn, err error) {
			if err != nil {
				s.disconnectReason.Store(sink.Broken(err).Error())
			}
			s.lastRound = nil
			s.renewSession()
		}),
		client.ReconnectErrHandler(s.recordConnectFailure),
		client.ErrorHandler(func(_ *client.Conn, _ *client.Subscription, err error) {
			denied := s.denials.record(err)
			if denied != "" && covers(s.filter, denied) {
				// A batch would be cut short at the denied subject.
				s.noBatchUntil.Store(time.Now().Add(noBatchAfterFailure).UnixNano())
			}
			if reason := replyDenial(err); reason != nil {
				s.session.Load().repliesDenied.Store(&reason)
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
	s.servers = strings.Join(servers, ",")
	var err error
	s.conn, err = client.Connect(s.servers, opts...)
	if err != nil {
		return nil, err
	}
	s.js, err = jetstream.New(s.conn,
		jetstream.WithDefaultTimeout(responseTimeout),
		jetstream.WithPublishAsyncTimeout(responseTimeout),
		// Denied messages stay pending until they time out, and could exhaust a lower limit.
		jetstream.WithPublishAsyncMaxPending(math.MaxInt32),
	)
	return s, err
}

// loginOptions returns the client options for TLS and authentication. They reread their files for
// each connection.
func loginOptions(a *sink.Address) (opts []client.Option) {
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
	if (user == "") != (password == "") { // a user or a password on its own can be a token
		opts = append(opts, client.TokenHandler(func() string { return cmp.Or(credentials()) }))
	}
	if file := a.Text("creds-file"); file != "" {
		opts = append(opts, credsFile(file))
	}
	return opts
}

// publish sends events, as a JetStream batch where possible. Otherwise each event waits for the
// acknowledgement of the previous event of its aggregate.
func (s *natsSink) publish(ctx context.Context, events []*event.Event) []error {
	messages := make([]*client.Msg, len(events))
	shared := groups.From(ctx) != "" || s.sharing.isShared(time.Now().Add(-sharingCacheTTL))
	for i, e := range events {
		messages[i] = s.message(ctx, e, shared)
	}

	runs := message.Runs(events)
	stored := 0
	if slices.ContainsFunc(runs, func(run []int) bool { return len(run) >= minBatchRun }) {
		stored = s.tryPublishBatch(messages)
		runs = message.Runs(events[stored:])
	}

	// Publish the remaining events individually.
	errs := make([]error, len(events))
	send := func(i int) func() error { return s.send(ctx, events[stored+i], messages[stored+i]) }
	fail := func(i int, err error) { errs[stored+i] = err }
	message.PublishRuns(runs, send, fail)
	return errs
}

func (s *natsSink) message(ctx context.Context, e *event.Event, shared bool) *client.Msg {
	subject := s.subject.For(e)
	headers, body := s.form.Render(ctx, e)
	if binary := s.form.ContentType() != cloudevent.ContentType; binary && headers[0].Name == "content-type" {
		// The NATS binding of CloudEvents does not use the content-type header.
		headers = append(headers, message.Header{Name: "ce-datacontenttype", Value: headers[0].Value})
	}
	id := messageID(e, subject, handlerctx.Replay(ctx), groups.From(ctx), shared)
	headers = append(headers, message.Header{Name: jetstream.MsgIDHeader, Value: id})
	m := &client.Msg{Subject: subject, Data: body, Header: make(client.Header, len(headers))}
	values := make([]string, len(headers)) // one allocation for all header values
	for i, h := range headers {
		values[i] = h.Value
		m.Header[h.Name] = values[i : i+1 : i+1] // keeps the exact case of the name
	}
	return m
}

// checkAttributes is [message.Form.Check], and also refuses a value that the client would alter. In
// a header, it trims white space and replaces line breaks.
func (s *natsSink) checkAttributes(e *event.Event) error {
	if e.Metadata.Attributes == "" || e.Metadata.Source != "" || s.form.ContentType() == cloudevent.ContentType {
		return s.form.Check(e)
	}
	for name, value := range e.Metadata.Attributes.All() {
		text := jsonscan.Unquote(value)
		if text != textproto.TrimString(text) || strings.ContainsAny(text, "\r\n") {
			return fmt.Errorf("the attribute %.40q cannot be sent: a NATS header has no line break, and no space at either end; correct the event's payload, or use ?format=structured", name)
		}
	}
	return s.form.Check(e)
}

func (s *natsSink) tooLarge(m *client.Msg) bool {
	if len(m.Subject) > maxSubjectBytes {
		return true
	}
	limit := s.conn.MaxPayload()
	return limit > 0 && int64(m.Size()-len(m.Subject)-len(m.Reply)) > limit
}

// send publishes a message, and returns a function that waits for the acknowledgement.
func (s *natsSink) send(ctx context.Context, e *event.Event, m *client.Msg) (wait func() error) {
	if n := len(m.Subject); n > maxSubjectBytes {
		return func() error {
			return dispatch.Undeliverable(fmt.Errorf("%s: the subject would have %d bytes, and at most %d are possible", s.errPrefix, n, maxSubjectBytes))
		}
	}
	if s.tooLarge(m) {
		return func() error { return s.classify(m, client.ErrMaxPayload) }
	}
	if err := context.Cause(ctx); err != nil {
		return func() error { return s.classify(m, err) }
	}

	sent := time.Now()
	if err := s.precheckStream(ctx, m, sent); err != nil {
		return func() error { return err }
	}
	ack, err := s.js.PublishMsgAsync(m)
	if err != nil {
		return func() error { return s.classify(m, err) }
	}
	return func() error {
		stored, err := s.awaitAck(ctx, ack, sent)
		switch {
		case errors.Is(err, jetstream.ErrNoStreamResponse), errors.Is(err, client.ErrNoResponders):
			return s.diagnoseNoResponse(ctx, m)
		case errors.Is(err, jetstream.ErrAsyncPublishTimeout):
			return s.diagnoseTimeout(ctx, m, err)
		case err != nil:
			return s.classify(m, err)
		case !stored.Duplicate:
		case m.Header.Get(jetstream.MsgIDHeader) == e.PublicID.String() && s.sharing.isShared(sent):
			// If an operator has just merged two streams, the first copy may be another sink's.
			// Publish again with an id that is unique to this sink.
			waitAgain := s.send(ctx, e, s.message(ctx, e, true))
			return waitAgain()
		default:
			s.logDuplicate(e, stored.Stream)
		}
		s.Confirmed()
		return nil
	}
}

// awaitAck waits until the message is acknowledged, the server denies its subject, or ctx ends. It
// must watch ctx, because the client fails its futures only when the connection is lost, and not
// when it is closed.
func (s *natsSink) awaitAck(ctx context.Context, ack jetstream.PubAckFuture, sent time.Time) (*jetstream.PubAck, error) {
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
func (s *natsSink) Close() {
	s.Watch.Close()
	openSinks.Delete(s.sharing)
	broker.Close(s.conn.Close)
	s.session.Load().end()
}

// String returns the address without credentials and options.
func (s *natsSink) String() string { return strings.TrimSuffix(s.name, "/") }

// Subscriber returns "nats".
func (s *natsSink) Subscriber() string { return "nats" }
