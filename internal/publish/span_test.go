package publish_test

import (
	"context"
	"fmt"
	"testing"

	otelattribute "go.opentelemetry.io/otel/attribute"
	"go.opentelemetry.io/otel/trace"
	"go.opentelemetry.io/otel/trace/noop"

	"github.com/outbox/outbox"
	"github.com/outbox/outbox/event"
	"github.com/outbox/outbox/internal/lab/testrig/expect"
	"github.com/outbox/outbox/internal/lab/testrig/pgtest"
	"github.com/outbox/outbox/internal/lib/spans"
	"github.com/outbox/outbox/internal/pg/errtext"
)

// These are trace contexts, in the form of a traceparent.
const (
	ofHandledEvent = "00-11111111111111111111111111111111-1111111111111111-01"
	ofMessage      = "00-22222222222222222222222222222222-2222222222222222-01"
	ofNewSpan      = "00-33333333333333333333333333333333-3333333333333333-01"
)

// recorder is a tracer provider that records one span as named facts. This module must not depend
// on the OpenTelemetry SDK, so the tests with the SDK are in tracing/sdktest.
type recorder struct {
	noop.TracerProvider
	facts facts
}

type facts = map[string]string

func (r recorder) Tracer(string, ...trace.TracerOption) trace.Tracer {
	return recordingSpan{facts: r.facts}
}

// recordingSpan is also its own tracer.
type recordingSpan struct {
	noop.Tracer
	noop.Span
	facts facts
}

func (s recordingSpan) Start(ctx context.Context, name string, options ...trace.SpanStartOption) (context.Context, trace.Span) {
	config := trace.NewSpanStartConfig(options...)
	s.facts["name"] = name
	s.facts["kind"] = config.SpanKind().String()
	s.facts["parent"], _ = spans.Format(trace.SpanContextFromContext(ctx))
	return trace.ContextWithSpan(ctx, s), s
}

func (recordingSpan) IsRecording() bool              { return true }
func (recordingSpan) SpanContext() trace.SpanContext { return spans.Parse(ofNewSpan, "") }
func (s recordingSpan) End(...trace.SpanEndOption)   { s.facts["ended"] = "yes" }
func (s recordingSpan) AddLink(link trace.Link)      { s.facts["link"], _ = spans.Format(link.SpanContext) }

func (s recordingSpan) SetAttributes(attributes ...otelattribute.KeyValue) {
	for _, a := range attributes {
		s.facts[string(a.Key)] = fmt.Sprint(a.Value.AsInterface())
	}
}

func TestSpans(t *testing.T) {
	t.Parallel()
	conn := pgtest.Database(t).Connect(t)
	execute(t, conn, "ALTER TABLE events.outbox ADD CHECK (payload->>'data' <> 'refused')")
	traced := booked.Message(1, 0)
	traced.TraceParent = ofMessage

	// run calls test as a handler would, and then checks the given facts of its span.
	run := func(name string, want facts, test func(ctx context.Context, t *testing.T, span facts)) {
		t.Run(name, func(t *testing.T) {
			span := facts{}
			ctx := spans.WithProvider(t.Context(), recorder{facts: span})
			test(inHandlerOf(ctx, ofHandledEvent), t, span)
			for fact, value := range want {
				expect.Equal(t, "the span's "+fact, span[fact], value)
			}
		})
	}

	run("an event stores the context of its span", facts{
		"name": "publish OrderPlaced", "kind": "producer", "parent": ofHandledEvent, "ended": "yes",
		"messaging.destination.name": "OrderPlaced", "messaging.batch.message_count": "",
	}, func(ctx context.Context, t *testing.T, span facts) {
		id, err := outbox.PublishWithoutTransaction(ctx, conn, placed(1))
		expect.NoError(t, err)
		expect.Equal(t, "the span's event id", span["outbox.event_id"], fmt.Sprint(id))
		expect.Equal(t, "stored traceparent", metadataOf(t, conn, id).TraceParent, ofNewSpan)
	})
	run("a message's own trace is kept and linked", facts{
		"kind": "client", "link": ofMessage,
	}, func(ctx context.Context, t *testing.T, _ facts) {
		id, err := outbox.PublishWithoutTransaction(ctx, conn, traced)
		expect.NoError(t, err)
		expect.Equal(t, "stored traceparent", metadataOf(t, conn, id).TraceParent, ofMessage)
	})
	run("a batch of several types names none", facts{
		"name": "publish", "kind": "producer", "ended": "yes",
		"messaging.destination.name": "", "messaging.batch.message_count": "2",
	}, func(ctx context.Context, t *testing.T, _ facts) {
		ids, err := publishAll(ctx, conn, traced, placed(1))
		expect.NoError(t, err)
		expect.Equal(t, "stored traceparent", metadataOf(t, conn, ids[1]).TraceParent, ofNewSpan)
	})
	run("Queue ends its span before the batch is sent", facts{
		"name": "create OrderPlaced", "ended": "yes",
	}, func(ctx context.Context, t *testing.T, _ facts) {
		batchOf(ctx, t, placed(1))
	})
	run("a failure is recorded by its SQLSTATE", facts{
		"error.type": errtext.CheckViolation, "ended": "yes",
	}, func(ctx context.Context, t *testing.T, _ facts) {
		_, err := outbox.PublishWithoutTransaction(ctx, conn, placed("refused"))
		wantSQLState(t, err, errtext.CheckViolation)
	})

	t.Run("without a provider, even a malformed traceparent is passed on", func(t *testing.T) {
		id, err := outbox.PublishWithoutTransaction(inHandlerOf(t.Context(), "malformed"), conn, placed(1))
		expect.NoError(t, err)
		expect.Equal(t, "stored traceparent", metadataOf(t, conn, id).TraceParent, "malformed")
	})
}

// inHandlerOf returns the context of a handler whose event has the given traceparent.
func inHandlerOf(ctx context.Context, traceParent string) context.Context {
	return event.NewContext(ctx, &event.Event{Metadata: event.Metadata{TraceParent: traceParent}})
}
