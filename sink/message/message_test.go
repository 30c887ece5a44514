package message

import (
	"context"
	"encoding/json"
	"fmt"
	"slices"
	"strings"
	"testing"
	"time"

	"github.com/google/uuid"
	"go.opentelemetry.io/otel/trace"

	"github.com/outbox/outbox/event"
)

func sample() *event.Event {
	return &event.Event{
		ID: 4711, PublicID: uuid.UUID{1}, AggregateType: "order", AggregateID: uuid.UUID{2}, Type: "OrderPaid",
		OccurredAt: time.Date(2026, 12, 17, 6, 49, 33, 379_962_000, time.UTC), Version: 1, Data: json.RawMessage(`{"n":1}`),
		Metadata: event.Metadata{CorrelationID: "checkout-42", TraceParent: "00-4bf92f3577b34da6a3ce929d0e0e4736-00f067aa0ba902b7-01"},
	}
}

func TestForm(t *testing.T) {
	t.Parallel()
	render := func(list []Header) string {
		var lines []string
		for _, h := range list {
			lines = append(lines, h.Name+": "+h.Value)
		}
		return strings.Join(lines, "\n")
	}
	const want = `content-type: application/json
id: 01000000-0000-0000-0000-000000000000
eventType: OrderPaid
ce_specversion: 1.0
ce_id: 01000000-0000-0000-0000-000000000000
ce_source: /outbox/shop
ce_type: OrderPaid
ce_subject: 02000000-0000-0000-0000-000000000000
ce_time: 2026-12-17T06:49:33.379962Z
ce_outboxid: 4711
ce_aggregatetype: order
ce_eventversion: 1
ce_correlationid: checkout-42
ce_traceparent: 00-4bf92f3577b34da6a3ce929d0e0e4736-00f067aa0ba902b7-01
traceparent: %s`
	publisher := sample().Metadata.TraceParent
	form := NewForm("ce_", "/outbox/shop", "binary")
	structured := NewForm("ce_", "/outbox/shop", "structured")
	headers := func(ctx context.Context, f *Form) []Header { list, _ := f.Render(ctx, sample()); return list }
	if got := render(headers(t.Context(), &form)); got != fmt.Sprintf(want, publisher) {
		t.Errorf("got\n%s", got)
	}
	delivery := trace.ContextWithSpanContext(t.Context(), trace.NewSpanContext(trace.SpanContextConfig{TraceID: trace.TraceID{1}, SpanID: trace.SpanID{2}}))
	if got := render(headers(delivery, &form)); got != fmt.Sprintf(want, "00-01000000000000000000000000000000-0200000000000000-00") {
		t.Errorf("with a span got\n%s", got)
	}
	const short = `content-type: application/cloudevents+json; charset=utf-8
id: 01000000-0000-0000-0000-000000000000
eventType: OrderPaid
traceparent: %s`
	if got := render(headers(t.Context(), &structured)); got != fmt.Sprintf(short, publisher) {
		t.Errorf("structured got\n%s", got)
	}
	if _, body := structured.Render(t.Context(), sample()); !strings.HasPrefix(string(body), `{"specversion":"1.0","id":"0100`) || !strings.HasSuffix(string(body), `"data":{"n":1}}`) {
		t.Errorf("the structured body is %s", body)
	}
}

func TestTemplate(t *testing.T) {
	t.Parallel()
	e := sample()
	e.AggregateType = "my order.*"
	e.Type = "결제"
	for text, want := range map[string]string{
		"events": "events", "outbox.event.{aggregate_type}": "outbox.event.my_20order_2E_2A",
		"{type}/{aggregate_id}": "_EA_B2_B0_EC_A0_9C/02000000-0000-0000-0000-000000000000",
	} {
		parsed, err := ParseTemplate(text)
		if err != nil || parsed.For(e) != want {
			t.Errorf("%q becomes %q, %v", text, parsed.For(e), err)
		}
	}
	for _, wrong := range []string{"{tenant}", "a{", "{}", "{type"} {
		if _, err := ParseTemplate(wrong); err == nil {
			t.Errorf("%q is taken", wrong)
		}
	}
	if parsed, _ := ParseTemplate("a.{type}.{aggregate_id}"); parsed.Pattern("*") != "a.*.*" {
		t.Error(parsed.Pattern("*"))
	}
}

func TestRuns(t *testing.T) {
	t.Parallel()
	var events []*event.Event
	for _, id := range []byte{1, 1, 2, 1, 3, 2} {
		events = append(events, &event.Event{AggregateType: "a", AggregateID: uuid.UUID{id}})
	}
	runs := Runs(events)
	if len(runs) != 3 || !slices.Equal(runs[0], []int{0, 1, 3}) || !slices.Equal(runs[1], []int{2, 5}) || !slices.Equal(runs[2], []int{4}) {
		t.Errorf("%v", runs)
	}
}

func FuzzTemplate(f *testing.F) {
	f.Add("events.{aggregate_type}.{type}", "a.*>")
	f.Fuzz(func(t *testing.T, text, value string) {
		template, err := ParseTemplate(text)
		if err != nil {
			return
		}
		name := template.For(&event.Event{Type: value, AggregateType: value})
		for _, mark := range []string{".", "*", ">", "#", " "} {
			if strings.Count(name, mark) != strings.Count(text, mark) {
				t.Errorf("the event has added %q to %q", mark, name)
			}
		}
	})
}
