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
	"github.com/outbox/outbox/internal/lib/logging"
	"github.com/outbox/outbox/internal/lib/redact"
	"github.com/outbox/outbox/internal/lib/secretfile"
	"github.com/outbox/outbox/sink/cloudevent"
)

// Defaults of [WebhookConfig]. The first two equal those of the worker.
const (
	defaultWebhookTimeout       = 30 * time.Second
	defaultWebhookConcurrency   = 64
	defaultWebhookConnectionAge = time.Minute
)

// WebhookConfig configures a [Webhook].
type WebhookConfig struct {
	// URL is the receiver's http or https URL. Required. A user and password in it are sent as HTTP
	// basic authentication. Errors and logs show only the scheme and the host.
	URL string

	// Token returns a bearer token, and is called for each request. See [TokenFile]. While it
	// fails, the event is retried every second, and the attempts do not count.
	Token func(ctx context.Context) (string, error)

	// Header holds additional request headers, such as the API key of a gateway. They must pass
	// [CheckHeader]. Their values never appear in errors or logs.
	Header http.Header

	// HeaderFiles maps the names of additional headers to the paths of files that hold their
	// values. The files are read like SecretFiles.
	HeaderFiles map[string][]string

	// Source is the CloudEvents source of every event: see [cloudevent.CheckSource]. Set it to
	// name your service. Defaults to "/outbox".
	Source string

	// Structured selects the structured mode of CloudEvents. The body is then the whole event, as
	// [Stdout] prints it, with the type application/cloudevents+json. Many web frameworks do not
	// parse that type.
	//
	// The default is the binary mode. The body is the event's data (application/json), and the
	// attributes are headers such as ce-type and ce-id.
	Structured bool

	// Secrets sign each request, as specified by Standard Webhooks
	// (https://www.standardwebhooks.com). A secret is "whsec_" followed by the key in base64. Each
	// secret adds a signature, which allows rotation. One string can hold several secrets,
	// separated by white space. Defaults to no signature.
	Secrets []string

	// SecretFiles are the paths of files with additional secrets. They are read for each request.
	// While a file is missing or invalid, its last valid content stays in use.
	SecretFiles []string

	// Log receives a warning when a file becomes unusable, and when the status 410 is first treated
	// as permanent. Defaults to slog.Default().
	Log zerolog.Logger

	// Permanent lists the statuses that make an event a dead letter without retries, because the
	// receiver will never accept it. If several events in a row get such a status, all but the
	// first are retried: see [dispatch.Permanent]. Every other status outside 2xx is retried. Nil
	// selects 410, 413 and 422, and an empty slice makes no status permanent.
	Permanent []int

	// Timeout limits one request, from dialing until the response header arrives. The worker's
	// handler timeout also applies, with the same outcome. Defaults to that timeout, or to 30 s for
	// a call whose context has no deadline.
	Timeout time.Duration

	// Concurrency is the number of idle connections to keep open. Set it to the worker's
	// concurrency, so that requests need not dial. Defaults to 64. Ignored if Transport is set.
	Concurrency int

	// MaxConnectionAge is how long a connection is used for new requests. Each new connection
	// resolves the receiver's name again, so the webhook follows DNS changes. Defaults to a minute.
	//
	// While requests fail, connections are replaced sooner, and each probe of an open circuit
	// breaker uses a new one. So even if an old load balancer stays up and responds with 503 or
	// 404, the webhook switches to the new address as soon as DNS has it.
	MaxConnectionAge time.Duration

	// Transport sends the requests, for example with a client certificate. To renew the connections
	// of your own transport, the webhook calls its method CloseIdleConnections, which leaves busy
	// connections open.
	//
	// The default reads the system's trusted certificates and SSL_CERT_FILE only once. It obeys
	// HTTP_PROXY, HTTPS_PROXY and NO_PROXY. With an http:// URL, the webhook cannot tell the
	// proxy's responses from the receiver's. For example, tinyproxy responds with 500 if it cannot
	// connect, and that failure uses an attempt.
	Transport http.RoundTripper

	// Version is sent as "User-Agent: outbox/<version>". Optional.
	Version string
}

// Webhook posts each event to a URL, as a CloudEvent. It is safe for concurrent use.
//
// A 2xx response means that the event is delivered. A status in [WebhookConfig].Permanent makes it
// a dead letter. The worker retries after any other status, a timeout or a connection failure.
// Redirects are not followed. An error begins with the status and the receiver's message, such as
// "422 amount must be positive".
//
// 429 and 503 slow the subscriber down if most requests get them, and a run of 503s opens the
// circuit breaker: see [dispatch.Throttled] and [dispatch.Overloaded].
//
// Retry-After pauses all requests if it comes with 429, and delays only this event's retry if it
// comes with 408, 425 or 5xx. The delay is capped at 24 hours.
//
// An attempt does not count after 429, 503 or such a Retry-After, nor after a failure to connect,
// directly or through a proxy.
type Webhook struct {
	target          string         // the URL without credentials
	name            string         // the URL without credentials and query
	secrets         redact.Secrets // values from the URL and headers to redact in errors
	header          http.Header
	files           headerFiles
	auth            authorization
	credentialsHint string // the result of describeCredentials
	source          string
	structured      bool
	keys            secretfile.Keys
	permanent       []int
	timeout         time.Duration // 0 unless it was configured
	connections     *connections
	log             zerolog.Logger
	warnedOfGone    atomic.Bool
}

// NewWebhook returns a webhook, or an error that lists every problem with cfg. It does not connect.
func NewWebhook(cfg WebhookConfig) (*Webhook, error) {
	cfg.Log = logging.OrDefault(cfg.Log)
	cfg.Source = cmp.Or(cfg.Source, "/outbox") // as for a broker
	address, urlErr := parseWebhookURL(cfg.URL)
	header, headerErr := checkedHeader(cfg.Header)
	files, filesErr := openHeaderFiles(cfg)
	configuredHeader := files.header(header)
	auth, authErr := newAuthorization(address, cfg.Token, configuredHeader)
	keys, secretsErr := secretfile.OpenKeys(cfg.Secrets, cfg.SecretFiles, cfg.Log)
	permanent, permanentErr := permanentStatuses(cfg.Permanent)
	var limitsErr error
	if cfg.Timeout < 0 || cfg.Concurrency < 0 || cfg.MaxConnectionAge < 0 {
		limitsErr = errors.New("timeout, concurrency and connection age must not be negative")
	}
	sourceErr := cloudevent.CheckSource(cfg.Source)
	err := errors.Join(urlErr, headerErr, filesErr, authErr, sourceErr, secretsErr, permanentErr, limitsErr)
	if err != nil {
		return nil, fmt.Errorf("webhook sink: %w", err)
	}

	concurrency := cmp.Or(cfg.Concurrency, defaultWebhookConcurrency)
	maxAge := cmp.Or(cfg.MaxConnectionAge, defaultWebhookConnectionAge)
	w := &Webhook{
		name:            (&url.URL{Scheme: address.Scheme, Host: address.Host, Path: address.Path, RawPath: address.RawPath}).String(),
		secrets:         redact.Of(address),
		auth:            auth,
		credentialsHint: describeCredentials(keys.Now(), auth, configuredHeader),
		files:           files,
		source:          cfg.Source,
		structured:      cfg.Structured,
		keys:            keys,
		permanent:       permanent,
		timeout:         cfg.Timeout,
		connections:     newConnections(cfg.Transport, concurrency, maxAge),
		log:             cfg.Log,
		header:          header,
	}

	for _, values := range header {
		w.secrets = w.secrets.With(values...)
	}
	if configuredHeader.Get("User-Agent") == "" {
		header.Set("User-Agent", userAgent(cfg.Version))
	}
	// A nil value is not sent, but declares the request idempotent. net/http then retries it if the
	// receiver has just closed the idle connection.
	header["Idempotency-Key"] = nil
	// Strip the credentials, so that no error of a lower layer can quote them.
	address.User = nil
	w.target = address.String()
	return w, nil
}

// Handle posts e, and classifies a failure as described at [Webhook]. If ctx ends first, Handle
// returns an error that wraps the context's error.
func (w *Webhook) Handle(ctx context.Context, e *event.Event) error {
	if err := w.checkAttributes(e); err != nil {
		return err
	}
	pool := w.connections.acquire()
	failed := true // stays true if the transport panics
	defer func() { w.connections.release(pool, failed) }()
	err := w.post(ctx, pool, e)
	failed = err != nil
	return err
}

func (w *Webhook) post(ctx context.Context, transport http.RoundTripper, e *event.Event) error {
	reqCtx, cancel := w.requestContext(ctx)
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

	// Use the transport directly. An http.Client would follow redirects, and put the URL into its
	// errors.
	resp, err := transport.RoundTrip(req)
	if err == nil {
		return w.classify(readResponse(resp, cancel, secrets), time.Now())
	}

	// The event may have caused the failure, unless the request never got a connection. The check
	// for a dial error covers custom transports that do not support httptrace.
	classify := dispatch.PerhapsUnavailable
	network, isNetwork := errors.AsType[*net.OpError](err)
	if connecting.Load() || isNetwork && network.Op == "dial" {
		classify = dispatch.Unavailable
	}
	switch {
	case ctx.Err() != nil && connecting.Load():
		return classify(fmt.Errorf("no connection: %w", ctx.Err()))
	case ctx.Err() != nil:
		return classify(fmt.Errorf("no answer: %w", ctx.Err()))
	case reqCtx.Err() != nil:
		return classify(fmt.Errorf("no answer within %s", w.RequestTimeout()))
	default:
		return classify(secrets().HideError(describeTransportError(err)))
	}
}

// binaryHeaders names the HTTP headers that carry attributes in the CloudEvents binary mode.
var binaryHeaders = cloudevent.NewHeaders("ce-")

func (w *Webhook) checkAttributes(e *event.Event) error {
	if w.structured {
		return cloudevent.CheckAttributes(e)
	}
	return binaryHeaders.CheckAttributes(e)
}

// request builds and signs the request for e.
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
		binaryHeaders.Each(w.source, e, func(name, value string) {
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
	// The traceparent header carries the delivery's span, if there is one. The publisher's span is
	// an attribute of the event (CloudEvents, "Distributed Tracing extension").
	propagation.TraceContext{}.Inject(ctx, propagation.HeaderCarrier(req.Header))
	if err := w.keys.Now().Sign(req.Header, e.PublicID.String(), time.Now(), body); err != nil {
		return nil, err
	}
	return req, nil
}

// requestContext applies the default timeout only if ctx has no deadline. Otherwise the default
// would cut off, and so repeat, the slow requests that a longer handler timeout allows.
func (w *Webhook) requestContext(ctx context.Context) (context.Context, context.CancelFunc) {
	if _, hasDeadline := ctx.Deadline(); hasDeadline && w.timeout == 0 {
		return context.WithCancel(ctx)
	}
	return context.WithTimeout(ctx, w.RequestTimeout())
}

// RequestTimeout returns [WebhookConfig].Timeout, or its default for a call without a deadline.
func (w *Webhook) RequestTimeout() time.Duration { return cmp.Or(w.timeout, defaultWebhookTimeout) }

// CloseIdleConnections closes connections that no request is using.
func (w *Webhook) CloseIdleConnections() { w.connections.closeIdle() }

// String returns the URL without credentials and query. Replicas of a worker compare it to detect
// different configurations. The path can be a secret, so use [Webhook.Redacted] in logs.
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

// parseWebhookURL parses and validates a URL. Errors never quote it, because it may contain a
// password.
func parseWebhookURL(raw string) (*url.URL, error) {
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
