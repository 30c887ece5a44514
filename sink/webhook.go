package sink

import (
	"bytes"
	"cmp"
	"context"
	"errors"
	"fmt"
	"net"
	"net/http"
	"net/url"
	"strconv"
	"strings"
	"sync/atomic"
	"time"

	"github.com/rs/zerolog"
	"go.opentelemetry.io/otel/propagation"

	"github.com/outbox/outbox/dispatch"
	"github.com/outbox/outbox/event"
	"github.com/outbox/outbox/internal/lib/redact"
	"github.com/outbox/outbox/internal/lib/secretfile"
	"github.com/outbox/outbox/sink/cloudevent"
)

// Defaults of [WebhookConfig], equal to those of the worker.
const (
	DefaultWebhookTimeout     = 30 * time.Second
	DefaultWebhookConcurrency = 64
)

// DefaultWebhookConnectionAge is the default of [WebhookConfig].MaxConnectionAge.
const DefaultWebhookConnectionAge = time.Minute

// WebhookConfig says where and how [NewWebhook] delivers.
type WebhookConfig struct {
	// URL is the receiver's address, http or https. Required. A user and password in it are sent as
	// HTTP basic authentication. Errors and logs show scheme and host only.
	URL string

	// Token returns a bearer token for one request, such as that of a file: see [TokenFile]. If it
	// fails, the event is tried again every second, and no attempt counts.
	Token func(ctx context.Context) (string, error)

	// Header has further headers, such as the key of a gateway. [CheckHeader] says which cannot be
	// set. Their values are in no error or log.
	Header http.Header

	// HeaderFiles has further headers, with the names of the files that hold their values. The files
	// are read like SecretFiles.
	HeaderFiles map[string][]string

	// Source is the CloudEvents source of every event: see [cloudevent.CheckSource]. Required.
	Source string

	// Structured sends the whole event as one object of CloudEvents JSON
	// (application/cloudevents+json), as [NewStdout] prints it. Many frameworks parse no such body.
	// By default the body is the event's data (application/json), and the headers ce-type, ce-id
	// and so on have the rest: the binary mode of CloudEvents.
	Structured bool

	// Secrets sign each request by Standard Webhooks (https://www.standardwebhooks.com). A secret
	// is "whsec_" and the key in base64. Several secrets each sign, so that receivers can change
	// theirs one after the other; one string can hold several, separated by white space. Defaults
	// to no signature.
	Secrets []string

	// SecretFiles name files with further secrets. They are read for each request. While a file is
	// missing or invalid, its last valid content stays in use.
	SecretFiles []string

	// Log says when a file has become unusable, and warns of the first permanent 410. The zero value
	// logs nothing.
	Log zerolog.Logger

	// Permanent are the statuses that make an event a dead letter at once, because the receiver
	// will never accept it. Every other status outside 2xx is retried. Defaults to
	// [DefaultWebhookPermanent]; an empty slice means none.
	Permanent []int

	// Timeout limits one request, from connecting to the header of the answer. Defaults to 30 s.
	Timeout time.Duration

	// Concurrency is how many connections to the receiver stay open between requests. Set it to the
	// worker's concurrency, or some events need a new connection. Defaults to 64. Ignored if
	// Transport is set.
	Concurrency int

	// MaxConnectionAge is how long a connection gets new requests. A new connection looks the
	// receiver's name up again, so the webhook follows a change in DNS. While requests fail, it
	// opens new connections sooner. Defaults to a minute.
	MaxConnectionAge time.Duration

	// Transport sends the requests, for example with a client certificate. The default obeys
	// HTTP_PROXY, HTTPS_PROXY and NO_PROXY. To renew the connections of your own transport, the
	// webhook calls its method CloseIdleConnections, which leaves busy connections open.
	Transport http.RoundTripper

	// Version is the program's version, sent as "User-Agent: outbox/<version>".
	Version string
}

// Webhook posts each event to an HTTP address, as a CloudEvent. It is safe for concurrent use.
//
// An answer of 2xx means delivered. The statuses of [WebhookConfig].Permanent make a dead letter.
// The worker retries everything else: other answers, no answer, a failed connection. Redirects are
// not followed. An error begins with the status and the receiver's own words, such as "422 amount
// must be positive".
//
// 429 and 503 slow the subscriber down, and the Retry-After of 429 pauses all requests: see
// [dispatch.Throttled]. With 408, 425 and 5xx, Retry-After delays one event. The limit is 24 hours.
// Such attempts do not count, nor do those that get no connection, directly or through a proxy.
type Webhook struct {
	target      string         // URL without credentials
	name        string         // URL without credentials and query
	secrets     redact.Secrets // of URL and headers
	header      http.Header
	files       headerFiles
	auth        authorization
	credentials string // for people: what the receiver knows the sink by
	source      string
	structured  bool
	keys        secretfile.Keys
	permanent   []int
	timeout     time.Duration
	connections *connections
	log         zerolog.Logger
	toldOfGone  *atomic.Bool
}

// NewWebhook returns a webhook, or everything that is wrong with cfg.
func NewWebhook(cfg WebhookConfig) (*Webhook, error) {
	address, urlErr := parseAddress(cfg.URL)
	header, headerErr := checkedHeader(cfg.Header)
	files, filesErr := openHeaderFiles(cfg)
	own := files.header(header)
	auth, authErr := newAuthorization(address, cfg.Token, own)
	keys, secretsErr := secretfile.OpenKeys(cfg.Secrets, cfg.SecretFiles, cfg.Log)
	permanent, permanentErr := permanentStatuses(cfg.Permanent)
	var limitsErr error
	if cfg.Timeout < 0 || cfg.Concurrency < 0 || cfg.MaxConnectionAge < 0 {
		limitsErr = errors.New("timeout, concurrency and connection age must not be negative")
	}
	if err := errors.Join(urlErr, headerErr, filesErr, authErr, cloudevent.CheckSource(cfg.Source), secretsErr, permanentErr, limitsErr); err != nil {
		return nil, fmt.Errorf("webhook sink: %w", err)
	}

	concurrency := cmp.Or(cfg.Concurrency, DefaultWebhookConcurrency)
	maxAge := cmp.Or(cfg.MaxConnectionAge, DefaultWebhookConnectionAge)
	w := &Webhook{
		name:        (&url.URL{Scheme: address.Scheme, Host: address.Host, Path: address.Path, RawPath: address.RawPath}).String(),
		secrets:     redact.Of(address),
		auth:        auth,
		credentials: credentials(keys.Now(), auth, own),
		files:       files,
		source:      cfg.Source,
		structured:  cfg.Structured,
		keys:        keys,
		permanent:   permanent,
		timeout:     cmp.Or(cfg.Timeout, DefaultWebhookTimeout),
		connections: newConnections(cfg.Transport, concurrency, maxAge),
		log:         cfg.Log,
		toldOfGone:  new(atomic.Bool),
		header:      header,
	}
	for _, values := range header {
		w.secrets = w.secrets.With(values...)
	}
	if own.Get("User-Agent") == "" {
		header.Set("User-Agent", userAgent(cfg.Version))
	}
	// Not sent, because it has no value. It allows net/http to repeat a request if the receiver has
	// just closed the idle connection.
	header["Idempotency-Key"] = nil
	// Without credentials no error of a lower layer can quote them.
	address.User = nil
	w.target = address.String()
	return w, nil
}

// Handle posts e and judges the answer. If ctx ends first, it returns the context's error, wrapped.
func (w *Webhook) Handle(ctx context.Context, e *event.Event) error {
	pool := w.connections.acquire()
	failed := true // if a transport panics
	defer func() { w.connections.release(pool, failed) }()
	err := w.post(ctx, pool, e)
	failed = err != nil
	return err
}

func (w *Webhook) post(ctx context.Context, transport http.RoundTripper, e *event.Event) error {
	reqCtx, cancel := context.WithTimeout(ctx, w.timeout)
	defer cancel()
	reqCtx, connecting := traceConnecting(reqCtx)

	req, err := w.request(reqCtx, e)
	if err != nil {
		return err
	}
	secrets := func() redact.Secrets {
		sent := []string{strings.TrimPrefix(req.Header.Get("Authorization"), "Bearer ")}
		for name := range w.files {
			sent = append(sent, req.Header.Values(name)...)
		}
		return w.secrets.With(sent...)
	}
	// Not through an http.Client: it would follow redirects and put the address into its errors.
	resp, err := transport.RoundTrip(req)
	if err == nil {
		return w.judge(readAnswer(resp, cancel, secrets), time.Now())
	}
	blame := dispatch.PerhapsUnavailable
	network, isNetwork := errors.AsType[*net.OpError](err)
	if connecting.Load() || isNetwork && network.Op == "dial" { // a transport need not be traceable
		blame = dispatch.Unavailable
	}
	switch {
	case ctx.Err() != nil && connecting.Load():
		return blame(fmt.Errorf("no connection: %w", ctx.Err()))
	case ctx.Err() != nil:
		return fmt.Errorf("no answer: %w", ctx.Err())
	case reqCtx.Err() != nil:
		return blame(fmt.Errorf("no answer within %s", w.timeout))
	default:
		return blame(secrets().HideError(unanswered(err)))
	}
}

// attributes are the headers of the binary mode.
var attributes = cloudevent.NewHeaders("ce-")

func (w *Webhook) request(ctx context.Context, e *event.Event) (*http.Request, error) {
	header := w.files.header(w.header)
	var body []byte
	if w.structured {
		header.Set("Content-Type", cloudevent.ContentType)
		body = cloudevent.Append(nil, w.source, e)
	} else {
		var contentType string
		contentType, body = cloudevent.Body(e)
		header.Set("Content-Type", contentType)
		attributes.Each(w.source, e, func(name, value string) {
			if value != "" {
				header.Set(name, cloudevent.HeaderValue(value))
			}
		})
	}
	req, err := http.NewRequestWithContext(ctx, http.MethodPost, w.target, bytes.NewReader(body))
	if err != nil {
		return nil, err
	}
	req.Header = header
	if err := w.auth.set(req); err != nil {
		return nil, err
	}
	// The request belongs to the delivery's span, where there is one. The publisher's is in the
	// event (CloudEvents, "Distributed Tracing extension", says which goes where).
	propagation.TraceContext{}.Inject(ctx, propagation.HeaderCarrier(req.Header))
	if err := w.keys.Now().Sign(req.Header, e.PublicID.String(), time.Now(), body); err != nil {
		return nil, err
	}
	return req, nil
}

// CloseIdleConnections closes connections that no request is using.
func (w *Webhook) CloseIdleConnections() { w.connections.closeIdle() }

// String returns the address without credentials and query. Replicas compare it. The path can be a
// secret, so use [Webhook.Redacted] for a log.
func (w *Webhook) String() string { return w.name }

// Redacted returns the scheme and host of the address, such as "https://example.com/...".
func (w *Webhook) Redacted() string { return redact.Addresses(w.name) }

// Subscriber returns "webhook".
func (w *Webhook) Subscriber() string { return "webhook" }

func userAgent(version string) string {
	if version == "" {
		return "outbox"
	}
	return "outbox/" + version
}

// parseAddress says what is wrong with an address without quoting it, because it may contain a
// password.
func parseAddress(raw string) (*url.URL, error) {
	u, err := url.Parse(raw)
	switch {
	case err != nil:
		return nil, errors.New("the URL is malformed: it must be http://host[:port]/path or https://…, " +
			"with special characters in user and password percent-encoded")
	case u.Scheme != "http" && u.Scheme != "https":
		return nil, errors.New("the URL must begin with http:// or https://")
	case u.Hostname() == "":
		return nil, errors.New("the URL has no host: it must be http://host[:port]/path or https://…")
	}
	if port := u.Port(); port != "" {
		if n, err := strconv.ParseUint(port, 10, 16); err != nil || n == 0 {
			return nil, errors.New("the URL's port must be between 1 and 65535")
		}
	}
	if err := redact.CheckAddress(raw); err != nil {
		return nil, err
	}
	u.Fragment = ""
	u.RawFragment = ""
	return u, nil
}
