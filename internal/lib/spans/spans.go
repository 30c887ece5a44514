// Package spans contains the OpenTelemetry code that publishing and delivery share.
package spans

import (
	"context"

	"go.opentelemetry.io/otel"
	"go.opentelemetry.io/otel/attribute"
	"go.opentelemetry.io/otel/codes"
	"go.opentelemetry.io/otel/propagation"
	semconv "go.opentelemetry.io/otel/semconv/v1.43.0"
	"go.opentelemetry.io/otel/trace"

	"github.com/outbox/outbox/internal/lib/sanitise"
)

// Scope is the instrumentation scope of all spans.
const Scope = "github.com/outbox/outbox"

// System is the messaging.system attribute. The semantic conventions allow a custom value.
var System = semconv.MessagingSystemKey.String("outbox")

// These attributes have no equivalent in the semantic conventions.
const (
	EventID       = attribute.Key("outbox.event_id") // the row's id
	AggregateType = attribute.Key("outbox.aggregate_type")
	Attempt       = attribute.Key("outbox.attempt")
)

var tracerOptions = []trace.TracerOption{trace.WithSchemaURL(semconv.SchemaURL)}

// NewTracer returns the tracer of a provider.
func NewTracer(provider trace.TracerProvider) trace.Tracer {
	return provider.Tracer(Scope, tracerOptions...)
}

type providerKey struct{}

// WithProvider returns a context whose published events are traced by provider.
func WithProvider(ctx context.Context, provider trace.TracerProvider) context.Context {
	return context.WithValue(ctx, providerKey{}, provider)
}

type batchKey struct{}

// WithBatch returns a context whose span covers a whole batch.
func WithBatch(ctx context.Context) context.Context { return context.WithValue(ctx, batchKey{}, true) }

// InBatch reports whether the context's span covers a whole batch. Such a span must not become the
// parent of an individual message.
func InBatch(ctx context.Context) bool { return ctx.Value(batchKey{}) != nil }

// Tracer returns the tracer for work done with ctx. It prefers the provider that [WithProvider]
// set, then the provider of the context's span, and then the global provider.
func Tracer(ctx context.Context) trace.Tracer {
	if provider, ok := ctx.Value(providerKey{}).(trace.TracerProvider); ok {
		return NewTracer(provider)
	}
	span := trace.SpanFromContext(ctx)
	if sc := span.SpanContext(); sc.IsValid() && !sc.IsRemote() {
		return NewTracer(span.TracerProvider())
	}
	return NewTracer(otel.GetTracerProvider())
}

// Fail sets an error on span. It sanitises text, because invalid UTF-8 would make an exporter
// reject a whole batch of spans.
func Fail(span trace.Span, errorType, text string) {
	if !span.IsRecording() {
		return
	}
	text = sanitise.Error(text)
	span.SetStatus(codes.Error, text)
	span.SetAttributes(semconv.ErrorTypeKey.String(errorType))
	span.AddEvent(semconv.ExceptionEventName, trace.WithAttributes(semconv.ExceptionType(errorType), semconv.ExceptionMessage(text)))
}

// Parse returns the span context of an envelope's traceparent and tracestate. It is invalid if
// traceparent is malformed. A malformed tracestate is ignored (W3C Trace Context, sections 3.2.2
// and 3.3.1).
func Parse(traceParent, traceState string) trace.SpanContext {
	if traceParent == "" {
		return trace.SpanContext{}
	}
	carrier := propagation.MapCarrier{"traceparent": traceParent, "tracestate": traceState}
	ctx := propagation.TraceContext{}.Extract(context.Background(), carrier)
	return trace.SpanContextFromContext(ctx)
}

// Format is the inverse of [Parse]. An invalid span context gives two empty strings.
func Format(sc trace.SpanContext) (traceParent, traceState string) {
	carrier := make(propagation.MapCarrier, 2)
	propagation.TraceContext{}.Inject(trace.ContextWithSpanContext(context.Background(), sc), carrier)
	return carrier["traceparent"], carrier["tracestate"]
}
