package telemetry

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"net/http"
	"net/url"
	"os"
	"regexp"
	"strings"
	"sync"
	"time"

	"github.com/go-logr/logr"
	"go.opentelemetry.io/otel"
	"go.opentelemetry.io/otel/exporters/otlp/otlptrace"
	"go.opentelemetry.io/otel/exporters/otlp/otlptrace/otlptracegrpc"
	"go.opentelemetry.io/otel/exporters/otlp/otlptrace/otlptracehttp"
	"go.opentelemetry.io/otel/sdk/resource"
	sdktrace "go.opentelemetry.io/otel/sdk/trace"
	semconv "go.opentelemetry.io/otel/semconv/v1.43.0"
	"go.opentelemetry.io/otel/trace"

	"github.com/outbox/outbox"
	"github.com/outbox/outbox/cmd/outbox/internal/cli"
	"github.com/outbox/outbox/internal/lib/redact"
	"github.com/outbox/outbox/internal/lib/spans"
	"github.com/outbox/outbox/tracing"
)

// FlushTimeout is how long the program waits at its end for the collector to take the last spans.
const FlushTimeout = 3 * time.Second

// Config is how traces leave the program.
type Config struct {
	protocol string // http/protobuf, http/json or grpc; "": there are no traces
	local    bool   // no address is given, so it is this machine, without TLS. The SDK would use TLS
}

// ReadConfig reads the OTEL_* variables that switch on traces, and checks those that the SDK
// ignores if they are wrong. The SDK reads the rest from the environment of the process.
// https://opentelemetry.io/docs/specs/otel/configuration/sdk-environment-variables/
func ReadConfig(app *cli.App) (Config, error) {
	env := func(name string) string { return strings.TrimSpace(app.Env[name]) }
	// The variable for traces wins over the one for all signals.
	otlp := func(suffix string) (name, value string) {
		name = "OTEL_EXPORTER_OTLP_TRACES_" + suffix
		if env(name) == "" {
			name = "OTEL_EXPORTER_OTLP_" + suffix
		}
		return name, env(name)
	}
	var errs []error
	check := func(name, value, shape, what string) {
		if value != "" && !regexp.MustCompile("^(?:"+shape+")$").MatchString(value) {
			errs = append(errs, cli.UsageErrorf("%s: %s is not %s", name, cli.Quote(value), what))
		}
	}
	disabled := strings.ToLower(env("OTEL_SDK_DISABLED"))
	exporter := env("OTEL_TRACES_EXPORTER")
	check("OTEL_SDK_DISABLED", disabled, "true|false", "one of true, false")
	check("OTEL_TRACES_EXPORTER", exporter, "otlp|none", "one of otlp, none")
	endpointName, endpoint := otlp("ENDPOINT")
	if errs != nil || disabled == "true" || exporter == "none" || exporter == "" && endpoint == "" {
		return Config{}, errors.Join(errs...)
	}
	if u, err := url.Parse(endpoint); endpoint != "" && (err != nil || u.Scheme != "http" && u.Scheme != "https" || u.Hostname() == "") {
		// The text does not show the address, which can contain a password.
		errs = append(errs, cli.UsageErrorf("%s is not an address that begins with http:// or https://", endpointName))
	} else if err := redact.CheckAddress(endpoint); err != nil {
		errs = append(errs, cli.UsageErrorf("%s: %w", endpointName, err))
	}
	protocolName, protocol := otlp("PROTOCOL")
	check(protocolName, protocol, "http/protobuf|http/json|grpc", "one of http/protobuf, http/json, grpc")
	name, value := otlp("COMPRESSION")
	check(name, value, "gzip|none", "one of gzip, none")
	name, value = otlp("TIMEOUT")
	check(name, value, `\d{1,8}`, "a whole number of milliseconds")
	for _, name := range []string{"OTEL_BSP_SCHEDULE_DELAY", "OTEL_BSP_EXPORT_TIMEOUT"} {
		check(name, env(name), `\d{1,8}`, "a whole number of milliseconds")
	}
	for _, name := range []string{"OTEL_BSP_MAX_QUEUE_SIZE", "OTEL_BSP_MAX_EXPORT_BATCH_SIZE"} {
		check(name, env(name), `[1-9]\d{0,5}`, "a whole number from 1 to 999999") // the SDK allocates memory for that many
	}
	return Config{protocol: cmp.Or(protocol, "http/protobuf"), local: endpoint == ""}, errors.Join(errs...)
}

// Traces exports the program's spans. A nil one drops them.
type Traces struct {
	provider *sdktrace.TracerProvider
	report   func(change string, err error)
}

// Open does not connect yet. It calls report once when exporting begins to fail, and once
// when it works again. Without a collector, only spans are lost.
func Open(ctx context.Context, how Config, tell func(change string, err error)) (*Traces, error) {
	if how.protocol == "" {
		return nil, nil
	}
	secrets := collectorSecrets()
	report := func(change string, err error) { tell(change, secrets.HideError(err)) }
	complaints := &complaints{}
	otel.SetErrorHandler(complaints)
	otel.SetLogger(logr.New(complaints))
	exporter, exporterErr := how.exporter(ctx)
	attributes, resourceErr := resource.New(ctx,
		resource.WithAttributes(semconv.ServiceName("outbox"), semconv.ServiceVersion(cli.Version())),
		resource.WithTelemetrySDK(), resource.WithHost(), resource.WithFromEnv())
	if err := errors.Join(exporterErr, resourceErr); err != nil {
		return nil, cli.UsageErrorf("OTEL_* variables: %w", secrets.HideError(err))
	}
	t := &Traces{report: report, provider: sdktrace.NewTracerProvider(sdktrace.WithResource(attributes),
		sdktrace.WithBatcher(&watchedExporter{SpanExporter: exporter, report: report}))}
	if err := complaints.passOn(report); err != nil {
		t.Close()
		return nil, cli.UsageErrorf("OTEL_* variables: %w", secrets.HideError(err))
	}
	return t, nil
}

// collectorSecrets returns the secrets in the variables that the SDK reads. Its errors quote the
// address, and the collector's answer.
func collectorSecrets() (secrets redact.Secrets) {
	for _, prefix := range []string{"OTEL_EXPORTER_OTLP_", "OTEL_EXPORTER_OTLP_TRACES_"} {
		if u, err := url.Parse(strings.TrimSpace(os.Getenv(prefix + "ENDPOINT"))); err == nil {
			secrets = secrets.With(redact.Of(u)...)
		}
		for header := range strings.SplitSeq(os.Getenv(prefix+"HEADERS"), ",") {
			_, value, _ := strings.Cut(header, "=")
			value, _ = url.PathUnescape(value) // the SDK refuses a malformed one
			secrets = secrets.With(strings.TrimSpace(value))
		}
	}
	return secrets
}

func (how Config) exporter(ctx context.Context) (*otlptrace.Exporter, error) {
	switch {
	case how.protocol == "grpc" && how.local:
		return otlptracegrpc.New(ctx, otlptracegrpc.WithInsecure())
	case how.protocol == "grpc":
		return otlptracegrpc.New(ctx)
	case how.local:
		return otlptracehttp.New(ctx, otlptracehttp.WithInsecure(), otlptracehttp.WithProxy(sameServer))
	}
	return otlptracehttp.New(ctx, otlptracehttp.WithProxy(sameServer))
}

// sameServer refuses a redirect to another server, which would get the collector's headers and
// path. It chooses the proxy, because a client of our own would lose the exporter's TLS variables.
func sameServer(r *http.Request) (*url.URL, error) {
	if r.Response != nil {
		if from := r.Response.Request.URL; from.Host != r.URL.Host || from.Scheme == "https" && r.URL.Scheme != "https" {
			return nil, errors.New("the collector redirects to another server: give that server's address")
		}
	}
	return http.ProxyFromEnvironment(r)
}

// Middleware traces deliveries.
func (t *Traces) Middleware() outbox.Middleware {
	if t == nil {
		return nil
	}
	return tracing.Middleware(tracing.WithTracerProvider(t.provider))
}

// PublishContext returns a context that traces published events, within the trace of TRACEPARENT and
// TRACESTATE. Build tools, for example, set these for the programs that they run.
// https://opentelemetry.io/docs/specs/otel/context/env-carriers/
func (t *Traces) PublishContext(ctx context.Context, environment map[string]string) context.Context {
	if caller := spans.Parse(environment["TRACEPARENT"], environment["TRACESTATE"]); caller.IsValid() {
		ctx = trace.ContextWithRemoteSpanContext(ctx, caller)
	}
	if t == nil {
		return ctx
	}
	return tracing.ContextWithTracerProvider(ctx, t.provider)
}

// Close sends the last spans. It gives up after flushPatience.
func (t *Traces) Close() {
	if t == nil {
		return
	}
	ctx, cancel := context.WithTimeout(context.Background(), FlushTimeout)
	defer cancel()
	if err := t.provider.Shutdown(ctx); err != nil {
		t.report("last_traces_not_exported", err)
	}
}

// watchedExporter reports when exporting begins to fail, and when it works again.
type watchedExporter struct {
	sdktrace.SpanExporter
	report  func(change string, err error)
	failing bool
}

// ExportSpans reports an error instead of returning it. The SDK makes one call at a time.
func (e *watchedExporter) ExportSpans(ctx context.Context, spans []sdktrace.ReadOnlySpan) error {
	err := e.SpanExporter.ExportSpans(ctx, spans)
	switch {
	case err != nil && !e.failing:
		e.report("traces_not_exported", err)
	case err == nil && e.failing:
		e.report("traces_exported_again", nil)
	}
	e.failing = err != nil
	return nil
}

// complaints takes the errors of the SDK, from its error handler and its log. During the set-up,
// they are about the OTEL_* variables.
type complaints struct {
	mu     sync.Mutex
	errs   []error
	last   string
	report func(change string, err error)
}

// passOn returns the errors of the set-up. Later ones are reported.
func (c *complaints) passOn(report func(change string, err error)) error {
	c.mu.Lock()
	defer c.mu.Unlock()
	c.report = report
	return errors.Join(c.errs...)
}

// Handle takes an error. It reports a repeated one once.
func (c *complaints) Handle(err error) {
	c.mu.Lock()
	defer c.mu.Unlock()
	switch {
	case c.report == nil:
		c.errs = append(c.errs, err)
	case c.last != err.Error():
		c.last = err.Error()
		c.report("traces_incomplete", err)
	}
}

// Error takes an error of the log, without its values: a header can be a secret.
func (c *complaints) Error(err error, message string, _ ...any) {
	if _, quotes := errors.AsType[*url.Error](err); quotes {
		err = errors.New("the address is malformed")
	}
	c.Handle(fmt.Errorf("%s: %w", message, err))
}

// The rest of [logr.LogSink].
func (c *complaints) Init(logr.RuntimeInfo)          {}
func (c *complaints) Enabled(int) bool               { return false }
func (c *complaints) Info(int, string, ...any)       {}
func (c *complaints) WithValues(...any) logr.LogSink { return c }
func (c *complaints) WithName(string) logr.LogSink   { return c }
