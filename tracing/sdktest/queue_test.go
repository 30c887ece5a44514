package sdktest

import (
	"strings"
	"testing"

	"github.com/jackc/pgx/v5"
	sdktrace "go.opentelemetry.io/otel/sdk/trace"
	"go.opentelemetry.io/otel/sdk/trace/tracetest"
	"go.opentelemetry.io/otel/trace"

	"github.com/outbox/outbox"
	"github.com/outbox/outbox/internal/lab/testrig/pgtest"
)

func TestQueueIsACreateSpan(t *testing.T) {
	t.Parallel()
	db := pgtest.Database(t)
	recorder := tracetest.NewSpanRecorder()
	provider := sdktrace.NewTracerProvider(sdktrace.WithSpanProcessor(recorder))
	ctx, request := provider.Tracer("test").Start(t.Context(), "request")
	defer request.End()

	const own = "00-0af7651916cd43dd8448eb211c80319c-b7ad6b7169203331-01"
	var batch pgx.Batch
	for _, traceParent := range []string{"", own} {
		err := outbox.Queue(ctx, &batch, outbox.Message{
			AggregateType: "order", AggregateKey: "7", EventType: "OrderPlaced", TraceParent: traceParent,
		})
		if err != nil {
			t.Fatal(err)
		}
	}
	ended := recorder.Ended()
	if len(ended) != 1 {
		t.Fatalf("%d spans, want one for the message without a trace context", len(ended))
	}
	span := ended[0]
	if span.Name() != "create OrderPlaced" || span.SpanKind() != trace.SpanKindProducer {
		t.Errorf("got %q of kind %s", span.Name(), span.SpanKind())
	}
	if !span.Parent().Equal(request.SpanContext()) {
		t.Errorf("the parent is %v", span.Parent())
	}

	err := db.Pool.SendBatch(ctx, &batch).Close()
	if err != nil {
		t.Fatal(err)
	}
	var stored []string
	const query = "SELECT array_agg(payload->'metadata'->>'traceparent' ORDER BY id) FROM events.outbox"
	err = db.Pool.QueryRow(ctx, query).Scan(&stored)
	if err != nil {
		t.Fatal(err)
	}
	if !strings.Contains(stored[0], span.SpanContext().SpanID().String()) || stored[1] != own {
		t.Errorf("stored %v", stored)
	}
}
