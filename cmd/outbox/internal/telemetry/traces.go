package telemetry

import (
	"context"
	"fmt"
	"net/url"
	"os"
	"slices"
	"strings"
	"sync"
	"time"

	"github.com/go-logr/logr"
	"go.opentelemetry.io/otel"
	"go.opentelemetry.io/otel/sdk/resource"
	sdktrace "go.opentelemetry.io/otel/sdk/trace"
	semconv "go.opentelemetry.io/otel/semconv/v1.43.0"
	"go.opentelemetry.io/otel/trace"

	"github.com/outbox/outbox"
	"github.com/outbox/outbox/internal/lib/redact"
	"github.com/outbox/outbox/internal/lib/release"
	"github.com/outbox/outbox/internal/lib/spans"
	"github.com/outbox/outbox/tracing"
)

// FlushTimeout is how long [Traces.Close] waits for the collector to accept the last spans.
const FlushTimeout = 3 * time.Second

// Traces exports spans. A nil *Traces is valid and exports nothing.
type Traces struct {
	provider *sdktrace.TracerProvider
	exporter *exporter
	report   func(change string, err error)
}

// Open sets up the exporter without connecting. It returns nil if tracing is disabled. notify is
// called once for each unsupported OTEL_* value, once when exporting starts to fail, and once when
// it recovers. None of these stops the program, because a whole cluster often shares the variables.
func Open(ctx context.Context, environment map[string]string, notify func(change string, err error)) *Traces {
	secrets := collectorSecrets()
	report := func(change string, err error) { notify(change, secrets.HideError(err)) }
	config := readConfig(environment)
	for _, err := range config.ignored {
		report("traces_setting_ignored", err)
	}
	if config.protocol == "" {
		return nil
	}
	for name, value := range config.corrected {
		_ = os.Setenv(name, value) // The SDK reads the process's environment. The names are valid.
	}

	errorSink := &sdkErrors{}
	defer errorSink.finishSetup(report)
	otel.SetErrorHandler(errorSink)
	otel.SetLogger(logr.New(errorSink))
	exporter, err := newExporter(ctx, config, report)
	if err != nil {
		errorSink.Handle(err)
		return nil
	}
	attributes, err := resource.New(ctx,
		resource.WithAttributes(semconv.ServiceName("outbox"), semconv.ServiceVersion(release.Version)),
		resource.WithTelemetrySDK(), resource.WithHost(), resource.WithFromEnv())
	if err != nil { // The valid attributes remain.
		errorSink.Handle(err)
	}
	return &Traces{
		provider: sdktrace.NewTracerProvider(sdktrace.WithResource(attributes), sdktrace.WithBatcher(exporter)),
		exporter: exporter,
		report:   report,
	}
}

// collectorSecrets returns the secrets to redact from the SDK's errors, which quote the endpoint
// URL and the collector's response.
func collectorSecrets() (secrets redact.Secrets) {
	for _, prefix := range []string{"OTEL_EXPORTER_OTLP_", "OTEL_EXPORTER_OTLP_TRACES_"} {
		if u, err := url.Parse(strings.TrimSpace(os.Getenv(prefix + "ENDPOINT"))); err == nil {
			secrets = secrets.With(redact.Of(u)...)
		}
		for header := range strings.SplitSeq(os.Getenv(prefix+"HEADERS"), ",") {
			_, value, _ := strings.Cut(header, "=")
			value, _ = url.PathUnescape(value) // The SDK rejects a malformed value.
			secrets = secrets.With(strings.TrimSpace(value))
		}
	}
	return secrets
}

// Middleware returns the middleware that traces deliveries, or nil if t is nil.
func (t *Traces) Middleware() outbox.Middleware {
	if t == nil {
		return nil
	}
	return tracing.Middleware(tracing.WithTracerProvider(t.provider))
}

// PublishContext returns a context that traces published events, within the trace of TRACEPARENT
// and TRACESTATE. Build tools, for example, set these for the programs that they run.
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

// Close flushes the remaining spans, for at most [FlushTimeout].
func (t *Traces) Close() {
	if t == nil {
		return
	}
	ctx, cancel := context.WithTimeout(context.Background(), FlushTimeout)
	defer cancel()
	t.exporter.beginClosing()
	if err := t.provider.Shutdown(ctx); err != nil {
		t.report("last_traces_not_exported", err)
	}
}

// sdkErrors receives the SDK's errors, as both its error handler and its logger. Errors during
// setup are collected, because they mean that an OTEL_* variable is invalid.
type sdkErrors struct {
	mu     sync.Mutex
	errs   []error
	last   string
	report func(change string, err error)
}

// finishSetup reports the errors collected during setup, and sends later ones to report.
func (c *sdkErrors) finishSetup(report func(change string, err error)) {
	c.mu.Lock()
	defer c.mu.Unlock()
	c.report = report
	for i, err := range c.errs {
		// The SDK reads some variables twice.
		repeats := func(earlier error) bool { return strings.Contains(earlier.Error(), err.Error()) }
		if !slices.ContainsFunc(c.errs[:i], repeats) {
			c.report("traces_setting_ignored", fmt.Errorf("OTEL_* variables: %w", err))
		}
	}
}

// Handle implements [otel.ErrorHandler]. It suppresses consecutive duplicates.
func (c *sdkErrors) Handle(err error) {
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

// Error implements [logr.LogSink]. It drops the key-value pairs, because a header may be secret.
func (c *sdkErrors) Error(err error, message string, _ ...any) {
	c.Handle(fmt.Errorf("%s: %w", message, err))
}

// The remaining methods of [logr.LogSink] do nothing.
func (c *sdkErrors) Init(logr.RuntimeInfo)          {}
func (c *sdkErrors) Enabled(int) bool               { return false }
func (c *sdkErrors) Info(int, string, ...any)       {}
func (c *sdkErrors) WithValues(...any) logr.LogSink { return c }
func (c *sdkErrors) WithName(string) logr.LogSink   { return c }
