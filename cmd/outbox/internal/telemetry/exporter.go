package telemetry

import (
	"context"
	"errors"
	"net/http"
	"net/url"

	"go.opentelemetry.io/otel/exporters/otlp/otlptrace/otlptracegrpc"
	"go.opentelemetry.io/otel/exporters/otlp/otlptrace/otlptracehttp"
	sdktrace "go.opentelemetry.io/otel/sdk/trace"
)

// exporter sends spans to the collector. It reports when that begins to fail, and when it works
// again.
type exporter struct {
	usual sdktrace.SpanExporter
	// last replaces usual while the program ends. Over HTTP it does not retry, because retries
	// would delay each exit by [FlushTimeout] while the collector is down.
	last         sdktrace.SpanExporter
	closing      context.Context
	beginClosing context.CancelFunc

	report  func(change string, err error)
	failing bool
}

func newExporter(ctx context.Context, c config, report func(change string, err error)) (e *exporter, err error) {
	e = &exporter{report: report}
	e.closing, e.beginClosing = context.WithCancel(context.Background())
	if c.protocol == "grpc" {
		var options []otlptracegrpc.Option
		if c.local {
			options = append(options, otlptracegrpc.WithInsecure())
		}
		e.usual, err = otlptracegrpc.New(ctx, options...)
		e.last = e.usual
		return e, err
	}

	options := []otlptracehttp.Option{otlptracehttp.WithProxy(rejectForeignRedirect)}
	if c.local {
		options = append(options, otlptracehttp.WithInsecure())
	}
	e.usual, err = otlptracehttp.New(ctx, options...)
	if err != nil {
		return nil, err
	}
	options = append(options, otlptracehttp.WithRetry(otlptracehttp.RetryConfig{Enabled: false}))
	e.last, err = otlptracehttp.New(ctx, options...)
	return e, err
}

// rejectForeignRedirect rejects a redirect to another server, which would receive the collector's
// headers and path. The check is installed as the transport's Proxy function, because CheckRedirect
// needs a custom http.Client, which would ignore the exporter's TLS variables.
func rejectForeignRedirect(r *http.Request) (*url.URL, error) {
	if r.Response != nil {
		if from := r.Response.Request.URL; from.Host != r.URL.Host || from.Scheme == "https" && r.URL.Scheme != "https" {
			return nil, errors.New("the collector redirects to another server: give that server's address")
		}
	}
	return http.ProxyFromEnvironment(r)
}

// ExportSpans reports an error instead of returning it. The SDK makes one call at a time.
func (e *exporter) ExportSpans(ctx context.Context, spans []sdktrace.ReadOnlySpan) error {
	err := e.send(ctx, spans)
	switch {
	case err != nil && !e.failing:
		e.report("traces_not_exported", err)
	case err == nil && e.failing:
		e.report("traces_exported_again", nil)
	}
	e.failing = err != nil
	return nil
}

func (e *exporter) send(ctx context.Context, spans []sdktrace.ReadOnlySpan) error {
	if e.closing.Err() != nil {
		return e.last.ExportSpans(ctx, spans)
	}
	ctx, cancel := context.WithCancel(ctx)
	defer cancel()
	if e.failing { // An exit during an outage does not wait for the retries of this export either.
		stop := context.AfterFunc(e.closing, cancel)
		defer stop()
	}
	return e.usual.ExportSpans(ctx, spans)
}

// Shutdown implements [sdktrace.SpanExporter]. If usual and last are one exporter, the second call
// does nothing.
func (e *exporter) Shutdown(ctx context.Context) error {
	return errors.Join(e.usual.Shutdown(ctx), e.last.Shutdown(ctx))
}
