// Package tracing records an OpenTelemetry span for each delivery:
//
//	worker.Use(tracing.Middleware())
//
// Each attempt of each subscriber is a CONSUMER span named "process <event type>". The span starts
// a new trace and links to the span that published the event, because a retry can come days later.
// Spans that a handler starts belong to the delivery's trace. Publishing is traced without any
// set-up: see outbox.Publish.
//
// The attributes follow the semantic conventions for messaging, version 1.43
// (https://opentelemetry.io/docs/specs/semconv/messaging/messaging-spans/). The span of Publish has
// the same outbox.event_id. The manual lists the attributes of a delivery's span:
// https://github.com/outbox/outbox/blob/main/docs/tracing.md#the-spans
//
// A batch is one span with the attribute messaging.batch.message_count. It links to each event's
// publish span, and each link carries its event's attributes. If the event types differ, the span
// is named just "process".
//
// The package depends only on the OpenTelemetry API. The service chooses the SDK and the exporter.
package tracing

import (
	"context"
	"fmt"
	"slices"

	"go.opentelemetry.io/otel"
	"go.opentelemetry.io/otel/attribute"
	semconv "go.opentelemetry.io/otel/semconv/v1.43.0"
	"go.opentelemetry.io/otel/trace"

	"github.com/outbox/outbox/dispatch"
	"github.com/outbox/outbox/event"
	"github.com/outbox/outbox/internal/lib/spans"
)

// Option configures [Middleware].
type Option func(*options)

type options struct{ provider trace.TracerProvider }

// WithTracerProvider sets the provider that creates the spans. Defaults to the global provider,
// otel.GetTracerProvider().
func WithTracerProvider(provider trace.TracerProvider) Option {
	return func(o *options) { o.provider = provider }
}

// ContextWithTracerProvider returns a context in which publish calls are traced by provider. Use it
// in services that set no global provider. Handlers do not need it, because their context already
// carries the provider of the delivery's span.
func ContextWithTracerProvider(ctx context.Context, provider trace.TracerProvider) context.Context {
	return spans.WithProvider(ctx, provider)
}

// Middleware returns middleware for outbox.Worker.Use that records a span for each delivery. Add it
// first, so that the spans cover the other middleware.
func Middleware(opts ...Option) dispatch.Middleware {
	var o options
	for _, opt := range opts {
		opt(&o)
	}
	if o.provider == nil {
		o.provider = otel.GetTracerProvider()
	}
	tracer := spans.NewTracer(o.provider)
	return func(next dispatch.Handler) dispatch.Handler {
		return &handler{next: next, subscriber: dispatch.SubscriberOf(next), tracer: tracer}
	}
}

// handler runs a subscriber's handler in a span.
type handler struct {
	next       dispatch.Handler
	subscriber string
	tracer     trace.Tracer
}

// Handle runs the handler in the span of an event.
func (h *handler) Handle(ctx context.Context, e *event.Event) error {
	ctx, span := h.start(ctx, e)
	return runInSpan(span, func() error { return h.next.Handle(ctx, e) })
}

// WrapBatch runs the handler in the span of a batch.
func (h *handler) WrapBatch(next dispatch.BatchFunc) dispatch.BatchFunc {
	return func(ctx context.Context, events []*event.Event) error {
		ctx, span := h.startBatch(ctx, events)
		return runInSpan(span, func() error { return next(spans.WithBatch(ctx), events) })
	}
}

// runInSpan calls handle, records any failure on span, and ends the span. It does so even if handle
// panics or calls runtime.Goexit.
func runInSpan(span trace.Span, handle func() error) (err error) {
	returned := false
	defer func() {
		// If End were deferred directly, the SDK would record the panic a second time.
		defer func() { span.End() }()
		if returned {
			if err != nil {
				spans.Fail(span, errorType(err), fmt.Sprint(err))
			}
			return
		}
		panicked := recover() // nil after runtime.Goexit, which cannot be recovered
		recordCrash(span, panicked)
		if panicked != nil {
			panic(panicked) // The stack that the dispatcher logs still shows the original panic.
		}
	}()
	err = handle()
	returned = true
	return err
}

func (h *handler) start(ctx context.Context, e *event.Event) (context.Context, trace.Span) {
	var links []trace.Link
	if publisher := spans.Parse(e.Metadata.TraceParent, e.Metadata.TraceState); publisher.IsValid() {
		links = []trace.Link{{SpanContext: publisher}}
	}
	return h.startSpan(ctx, "process "+e.Type, attributesOf(e), links)
}

func (h *handler) startBatch(ctx context.Context, events []*event.Event) (context.Context, trace.Span) {
	name := "process"
	attributes := []attribute.KeyValue{semconv.MessagingBatchMessageCount(len(events))}
	first := events[0]
	hasMixedTypes := slices.ContainsFunc(events, func(e *event.Event) bool { return e.Type != first.Type })
	if !hasMixedTypes {
		name += " " + first.Type
		attributes = append(attributes, semconv.MessagingDestinationName(first.Type))
	}
	var links []trace.Link
	for _, e := range events {
		if publisher := spans.Parse(e.Metadata.TraceParent, e.Metadata.TraceState); publisher.IsValid() {
			links = append(links, trace.Link{SpanContext: publisher, Attributes: attributesOf(e)})
		}
	}
	return h.startSpan(ctx, name, attributes, links)
}

func (h *handler) startSpan(ctx context.Context, name string, attributes []attribute.KeyValue, links []trace.Link) (context.Context, trace.Span) {
	attributes = append(attributes, spans.System, semconv.MessagingOperationName("process"), semconv.MessagingOperationTypeProcess)
	if h.subscriber != "" {
		attributes = append(attributes, semconv.MessagingConsumerGroupName(h.subscriber))
	}
	return h.tracer.Start(ctx, name,
		trace.WithNewRoot(),
		trace.WithSpanKind(trace.SpanKindConsumer),
		trace.WithAttributes(attributes...),
		trace.WithLinks(links...),
	)
}

func attributesOf(e *event.Event) []attribute.KeyValue {
	attributes := append(make([]attribute.KeyValue, 0, 10),
		semconv.MessagingDestinationName(e.Type),
		semconv.MessagingMessageID(e.PublicID.String()),
		spans.EventID.Int64(e.ID),
		spans.AggregateType.String(e.AggregateType),
		spans.Attempt.Int(e.Attempt),
	)
	if id := e.Metadata.CorrelationID; id != "" {
		attributes = append(attributes, semconv.MessagingMessageConversationID(id))
	}
	return attributes
}

func recordCrash(span trace.Span, panicked any) {
	if panicked == nil {
		spans.Fail(span, "goexit", "handler ended its goroutine (runtime.Goexit)")
		return
	}
	spans.Fail(span, "panic", fmt.Sprintf("panic: %v", panicked))
}

// errorType returns the name of err's type, looking through wrappers created by fmt.Errorf.
func errorType(err error) string { return semconv.ErrorType(err).Value.AsString() }
