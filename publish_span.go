package outbox

import (
	"context"
	"slices"

	semconv "go.opentelemetry.io/otel/semconv/v1.43.0"
	"go.opentelemetry.io/otel/trace"

	"github.com/outbox/outbox/event"
	"github.com/outbox/outbox/internal/lib/spans"
	"github.com/outbox/outbox/internal/pg/errtext"
)

// What the span of a publish call starts with. It is made once, because most calls are not traced.
// Everything else is added only to a span that records.
var (
	publishAttributes = trace.WithAttributes(spans.System, semconv.MessagingOperationName("publish"), semconv.MessagingOperationTypeSend)
	producerSpan      = []trace.SpanStartOption{trace.WithSpanKind(trace.SpanKindProducer), publishAttributes}
	// For messages with a trace context of their own: no delivery links to the span.
	clientSpan = []trace.SpanStartOption{trace.WithSpanKind(trace.SpanKindClient), publishAttributes}
	// For a queued event, which the caller sends later.
	createSpan = []trace.SpanStartOption{
		trace.WithSpanKind(trace.SpanKindProducer),
		trace.WithAttributes(spans.System, semconv.MessagingOperationName("create"), semconv.MessagingOperationTypeCreate),
	}
)

// startPublishSpan begins the span of a publish call, the "send" of the conventions for messaging
// (https://opentelemetry.io/docs/specs/semconv/messaging/messaging-spans/). Rows without a trace
// context of their own get that of the span. Without a tracer provider they get that of the
// context.
//
// The span covers the INSERT. Whether the transaction commits is not known yet.
func startPublishSpan(ctx context.Context, rows []row, batch bool) (context.Context, trace.Span) {
	tracer := spans.Tracer(ctx)
	ctx, inherited := inheritTrace(ctx)
	name := "publish"
	options := clientSpan
	eventType := commonType(rows)
	if eventType != "" {
		name = "publish " + eventType
	}
	if slices.ContainsFunc(rows, func(r row) bool { return !r.traced }) {
		options = producerSpan
	}
	ctx, span := tracer.Start(ctx, name, options...)
	if span.IsRecording() {
		describePublishSpan(span, rows, eventType, batch)
	}
	sc := span.SpanContext()
	if !sc.IsValid() || sc.Equal(inherited) { // the rows have it already
		return ctx, span
	}
	traceParent, traceState := spans.Format(sc)
	for i := range rows {
		if r := &rows[i]; !r.traced {
			r.envelope.Metadata.TraceParent = traceParent
			r.envelope.Metadata.TraceState = traceState
		}
	}
	return ctx, span
}

// traceCreation records the span of a Queue call, the "create" of the conventions for messaging,
// and gives the row its trace context. Without a tracer provider the row gets that of the context.
// A row with a trace context of its own needs no span, because no delivery would link to it.
//
// The span ends at once: the batch may never be sent.
func traceCreation(ctx context.Context, r *row) {
	if r.traced {
		return
	}
	tracer := spans.Tracer(ctx)
	ctx, inherited := inheritTrace(ctx)
	_, span := tracer.Start(ctx, "create "+r.eventType, createSpan...)
	defer span.End()
	if span.IsRecording() {
		span.SetAttributes(semconv.MessagingDestinationName(r.eventType))
	}
	sc := span.SpanContext()
	if !sc.IsValid() || sc.Equal(inherited) { // the row has it already
		return
	}
	r.envelope.Metadata.TraceParent, r.envelope.Metadata.TraceState = spans.Format(sc)
}

// inheritTrace gives a context without a span the trace context that package event keeps in it,
// such as that of the handled event. The span context is invalid if nothing was inherited.
func inheritTrace(ctx context.Context) (context.Context, trace.SpanContext) {
	if trace.SpanContextFromContext(ctx).IsValid() {
		return ctx, trace.SpanContext{}
	}
	inherited := spans.Parse(event.TraceParent(ctx), event.TraceState(ctx))
	if !inherited.IsValid() {
		return ctx, inherited
	}
	return trace.ContextWithRemoteSpanContext(ctx, inherited), inherited
}

// describePublishSpan adds attributes, and links to the trace contexts that messages have of their
// own.
func describePublishSpan(span trace.Span, rows []row, eventType string, batch bool) {
	if eventType != "" {
		span.SetAttributes(semconv.MessagingDestinationName(eventType))
	}
	if batch {
		span.SetAttributes(semconv.MessagingBatchMessageCount(len(rows)))
	}
	for i := range rows {
		if r := &rows[i]; r.traced {
			span.AddLink(trace.Link{SpanContext: spans.Parse(r.envelope.Metadata.TraceParent, "")})
		}
	}
}

// commonType returns the event type of all rows, or "" if they differ.
func commonType(rows []row) string {
	for i := range rows {
		if rows[i].eventType != rows[0].eventType {
			return ""
		}
	}
	return rows[0].eventType
}

// failPublishSpan records err on the span and returns it.
func failPublishSpan(span trace.Span, err error) error {
	if !span.IsRecording() {
		return err
	}
	errorType := semconv.ErrorType(err).Value.AsString()
	if code := errtext.SQLState(err); code != "" {
		errorType = code
	}
	spans.Fail(span, errorType, err.Error())
	return err
}
