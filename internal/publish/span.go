package publish

import (
	"context"
	"slices"

	semconv "go.opentelemetry.io/otel/semconv/v1.43.0"
	"go.opentelemetry.io/otel/trace"

	"github.com/outbox/outbox/event"
	"github.com/outbox/outbox/internal/lib/spans"
	"github.com/outbox/outbox/internal/pg/errtext"
)

// The span options are built once, because most publish calls are not traced. Attributes that vary
// are added later, and only if the span is recording.
var (
	publishAttributes = trace.WithAttributes(spans.System, semconv.MessagingOperationName("publish"), semconv.MessagingOperationTypeSend)
	producerSpan      = []trace.SpanStartOption{trace.WithSpanKind(trace.SpanKindProducer), publishAttributes}
	// clientSpan is used if every message sets its own TraceParent, so that no delivery links to
	// the span.
	clientSpan = []trace.SpanStartOption{trace.WithSpanKind(trace.SpanKindClient), publishAttributes}
	// createSpan is used for an event that [Queue] adds to a batch, which the caller sends later.
	createSpan = []trace.SpanStartOption{
		trace.WithSpanKind(trace.SpanKindProducer),
		trace.WithAttributes(spans.System, semconv.MessagingOperationName("create"), semconv.MessagingOperationTypeCreate),
	}
)

// startPublishSpan starts the span of a publish call, a "send" operation in the messaging
// conventions (https://opentelemetry.io/docs/specs/semconv/messaging/messaging-spans/).
//
// The span covers the INSERT. Whether the transaction commits is not known yet.
func startPublishSpan(ctx context.Context, rows []Row, batch bool) (context.Context, trace.Span) {
	name := "publish"
	options := clientSpan
	eventType := commonType(rows)
	if eventType != "" {
		name = "publish " + eventType
	}
	if slices.ContainsFunc(rows, func(r Row) bool { return !r.hasOwnTrace }) {
		options = producerSpan
	}
	return startSpan(ctx, name, options, rows, batch)
}

// traceCreation records the span of a [Queue] call, a "create" operation in the messaging
// conventions, and returns r with the span's trace context. A message that sets its own TraceParent
// gets no span, because no delivery would link to it.
//
// The span ends at once: the batch may never be sent.
func traceCreation(ctx context.Context, r Row) Row {
	rows := [1]Row{r}
	if !r.hasOwnTrace {
		_, span := startSpan(ctx, "create "+r.eventType, createSpan, rows[:], false)
		span.End()
	}
	return rows[0]
}

// startSpan starts a span, and writes its trace context into each row whose message set none.
// Without a tracer provider, those rows use the trace context in ctx.
func startSpan(ctx context.Context, name string, options []trace.SpanStartOption, rows []Row, batch bool) (context.Context, trace.Span) {
	tracer := spans.Tracer(ctx)
	ctx, inherited := inheritTrace(ctx)
	ctx, span := tracer.Start(ctx, name, options...)
	if span.IsRecording() {
		describePublishSpan(span, rows, commonType(rows), batch)
	}

	sc := span.SpanContext()
	if !sc.IsValid() || sc.Equal(inherited) { // The rows already carry any inherited context.
		return ctx, span
	}
	traceParent, traceState := spans.Format(sc)
	for i := range rows {
		if r := &rows[i]; !r.hasOwnTrace {
			r.envelope.Metadata.TraceParent = traceParent
			r.envelope.Metadata.TraceState = traceState
		}
	}
	return ctx, span
}

// inheritTrace gives ctx a parent span if it has none. The parent is the trace context that package
// event stores in ctx, usually from the event being handled. The returned span context is invalid
// if nothing was inherited.
func inheritTrace(ctx context.Context) (context.Context, trace.SpanContext) {
	if trace.SpanContextFromContext(ctx).IsValid() {
		return ctx, trace.SpanContext{}
	}
	inherited := spans.Parse(event.TraceParent(ctx), event.TraceState(ctx))
	if !inherited.IsValid() { // An untraced call needs no new context.
		return ctx, inherited
	}
	return trace.ContextWithRemoteSpanContext(ctx, inherited), inherited
}

// describePublishSpan adds attributes to span, and a link for each message that sets its own
// TraceParent.
func describePublishSpan(span trace.Span, rows []Row, eventType string, batch bool) {
	if eventType != "" {
		span.SetAttributes(semconv.MessagingDestinationName(eventType))
	}
	if batch {
		span.SetAttributes(semconv.MessagingBatchMessageCount(len(rows)))
	}
	for i := range rows {
		if r := &rows[i]; r.hasOwnTrace {
			span.AddLink(trace.Link{SpanContext: spans.Parse(r.envelope.Metadata.TraceParent, "")})
		}
	}
}

// commonType returns the event type of all rows, or "" if they differ.
func commonType(rows []Row) string {
	for i := range rows {
		if rows[i].eventType != rows[0].eventType {
			return ""
		}
	}
	return rows[0].eventType
}

// failPublishSpan records err on the span and returns it.
func failPublishSpan(span trace.Span, err error) error {
	if !span.IsRecording() { // Nobody would read the description.
		return err
	}
	errorType := semconv.ErrorType(err).Value.AsString()
	if code := errtext.SQLState(err); code != "" {
		errorType = code
	}
	spans.Fail(span, errorType, err.Error())
	return err
}
