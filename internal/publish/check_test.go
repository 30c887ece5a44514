package publish_test

import (
	"context"
	"encoding/json"
	"errors"
	"math"
	"strings"
	"testing"
	"time"

	"github.com/google/uuid"

	"github.com/outbox/outbox/event"
	"github.com/outbox/outbox/internal/lab/testrig/expect"
	"github.com/outbox/outbox/internal/publish"
)

type message = publish.Message

func validMessage() message {
	return message{AggregateType: "order", AggregateID: orderID, EventType: "OrderPlaced", Data: map[string]int{"total": 1}}
}

// encoder is a [publish.Encoder] with a fixed result. Without a text, it declines the data.
type encoder struct {
	text string
	err  error
}

func (e encoder) Encode(any) ([]byte, bool, error) { return []byte(e.text), e.text != "", e.err }

type (
	node      struct{ Next *node }
	panics    struct{}
	notJSON   struct{}
	badNumber struct{ N json.Number }
	withRaw   struct{ Raw json.RawMessage }
)

func (panics) MarshalJSON() ([]byte, error)  { panic("boom") }
func (notJSON) MarshalJSON() ([]byte, error) { return []byte("{"), nil }

func TestMessagePayload(t *testing.T) {
	t.Parallel()
	handled := &event.Event{
		PublicID: uuid.MustParse("11111111-1111-5111-8111-111111111111"),
		Metadata: event.Metadata{CorrelationID: "workflow", TraceParent: "trace"},
	}
	inHandler := func(ctx context.Context) context.Context { return event.NewContext(ctx, handled) }
	var nilRaw json.RawMessage
	var nilNode *node
	tests := map[string]struct {
		change func(*message)
		ctx    func(context.Context) context.Context
		want   string
	}{
		"a struct":          {change: func(m *message) { m.Data = node{} }, want: `{"version":1,"data":{"Next":null}}`},
		"a string":          {change: func(m *message) { m.Data = "a" }, want: `{"version":1,"data":"a"}`},
		"nil":               {change: func(m *message) { m.Data = nil }, want: `{"version":1,"data":null}`},
		"a nil pointer":     {change: func(m *message) { m.Data = nilNode }, want: `{"version":1,"data":null}`},
		"a nil raw value":   {change: func(m *message) { m.Data = nilRaw }, want: `{"version":1,"data":null}`},
		"an encoder's text": {change: func(m *message) { m.Encoder = encoder{text: "7"} }, want: `{"version":1,"data":7}`},
		"data that the encoder declines": {
			change: func(m *message) { m.Encoder = encoder{} },
			want:   `{"version":1,"data":{"total":1}}`,
		},
		"bytes in a field": {
			change: func(m *message) { m.Data = map[string][]byte{"key": {1, 2}} },
			want:   `{"version":1,"data":{"key":"AQI="}}`,
		},
		"raw JSON is not touched": {
			change: func(m *message) {
				m.Data = json.RawMessage(" {\"b\": 9007199254740993,\n\"a\": 1.10, \"a\": \"<\\u00e9>\"} ")
			},
			want: "{\"version\":1,\"data\": {\"b\": 9007199254740993,\n\"a\": 1.10, \"a\": \"<\\u00e9>\"} }",
		},
		"numbers keep every digit": {
			change: func(m *message) {
				m.Data = []any{
					int64(math.MaxInt64), uint64(math.MaxUint64),
					json.Number("3.1415926535897932384626433832795"),
					withRaw{json.RawMessage("1e400")},
				}
			},
			want: `{"version":1,"data":[9223372036854775807,18446744073709551615,3.1415926535897932384626433832795,{"Raw":1e400}]}`,
		},
		"no escaping for browsers": {
			change: func(m *message) { m.Data = "https://example.org/?a=1&b=<2>" },
			want:   `{"version":1,"data":"https://example.org/?a=1&b=<2>"}`,
		},
		"a version": {change: func(m *message) { m.Version = 7 }, want: `{"version":7,"data":{"total":1}}`},
		"metadata of the message": {change: func(m *message) {
			m.Metadata.CorrelationID = "w"
			m.Metadata.CausationID = "c"
			m.Metadata.TraceParent = "t"
		}, want: `{"version":1,"data":{"total":1},"metadata":{"causation_id":"c","correlation_id":"w","traceparent":"t"}}`},
		"metadata of the context": {
			ctx: inHandler,
			want: `{"version":1,"data":{"total":1},` +
				`"metadata":{"causation_id":"11111111-1111-5111-8111-111111111111","correlation_id":"workflow","traceparent":"trace"}}`,
		},
		"the message wins over the context": {
			ctx:    inHandler,
			change: func(m *message) { m.Metadata.CorrelationID = "w" },
			want: `{"version":1,"data":{"total":1},` +
				`"metadata":{"causation_id":"11111111-1111-5111-8111-111111111111","correlation_id":"w","traceparent":"trace"}}`,
		},
		"quotes in metadata": {
			change: func(m *message) { m.Metadata.CorrelationID = `"a\` },
			want:   `{"version":1,"data":{"total":1},"metadata":{"correlation_id":"\"a\\"}}`,
		},
	}
	for name, tt := range tests {
		t.Run(name, func(t *testing.T) {
			t.Parallel()
			m := validMessage()
			ctx := t.Context()
			if tt.change != nil {
				tt.change(&m)
			}
			if tt.ctx != nil {
				ctx = tt.ctx(ctx)
			}
			r, problems := publish.Check(ctx, m)
			if problems != nil {
				t.Fatal(problems)
			}
			if got := r.Payload(); got != tt.want {
				t.Fatalf("got  %s\nwant %s", got, tt.want)
			}
		})
	}
}

// marshalError returns the reason why encoding/json rejects value. Its wording depends on the
// release of Go.
func marshalError(t *testing.T, value any) string {
	t.Helper()
	_, err := json.Marshal(value)
	if err == nil {
		t.Fatalf("encoding/json accepts %T", value)
	}
	return err.Error()
}

func TestInheritedTraceStateIsValidated(t *testing.T) {
	t.Parallel()
	ctx := event.NewContext(t.Context(), &event.Event{Metadata: event.Metadata{TraceParent: "t", TraceState: "a=\xff"}})
	if _, problems := publish.Check(ctx, validMessage()); len(problems) != 1 || problems[0].Field != "tracestate" {
		t.Errorf("problems = %v, want one with tracestate", problems)
	}
}

func TestMessageRejections(t *testing.T) {
	t.Parallel()
	cycle := &node{}
	cycle.Next = cycle
	list := []any{nil}
	list[0] = list
	dictionary := map[string]any{}
	dictionary["self"] = dictionary
	type rejection struct {
		change      func(*message)
		field, text string
	}
	data := func(value any, text string) rejection {
		return rejection{func(m *message) { m.Data = value }, "data", text}
	}
	unencodable := func(value any) rejection { return data(value, marshalError(t, value)) }
	tests := map[string]rejection{
		"no aggregate type":         {func(m *message) { m.AggregateType = "" }, "aggregate_type", "is empty"},
		"NUL in the aggregate type": {func(m *message) { m.AggregateType = "a\x00" }, "aggregate_type", "NUL"},
		"aggregate type not UTF-8":  {func(m *message) { m.AggregateType = "a\xff" }, "aggregate_type", "UTF-8"},
		"aggregate type too long": {
			func(m *message) { m.AggregateType = strings.Repeat("a", 2049) }, "aggregate_type", "2049 bytes",
		},
		"nil UUID":              {func(m *message) { m.AggregateID = uuid.Nil }, "aggregate_id", "nil UUID"},
		"no event type":         {func(m *message) { m.EventType = "" }, "event_type", "is empty"},
		"NUL in the event type": {func(m *message) { m.EventType = "\x00" }, "event_type", "NUL"},
		"event type not UTF-8":  {func(m *message) { m.EventType = "\xed\xa0\x80" }, "event_type", "UTF-8"},
		"event type too long": {
			func(m *message) { m.EventType = strings.Repeat("é", 1025) }, "event_type", "2050 bytes",
		},
		"negative version":          {func(m *message) { m.Version = -1 }, "version", "less than 1"},
		"NUL in the correlation id": {func(m *message) { m.Metadata.CorrelationID = "\x00" }, "correlation_id", "NUL"},
		"causation id not UTF-8":    {func(m *message) { m.Metadata.CausationID = "\xff" }, "causation_id", "UTF-8"},
		"traceparent not UTF-8":     {func(m *message) { m.Metadata.TraceParent = "\xff" }, "traceparent", "UTF-8"},
		"before the year 1": {
			func(m *message) { m.OccurredAt = time.Date(0, 12, 31, 0, 0, 0, 0, time.UTC) }, "occurred_at", "year 0",
		},
		"after the year 9999": {
			func(m *message) { m.OccurredAt = time.Date(9999, 12, 31, 23, 0, 0, 0, time.FixedZone("", -7200)) },
			"occurred_at", "year 10000",
		},
		"an encoder that fails":          {func(m *message) { m.Encoder = encoder{err: errors.New("boom")} }, "data", "boom"},
		"an encoder of broken JSON":      {func(m *message) { m.Encoder = encoder{text: "{"} }, "data", "is not JSON"},
		"a struct without JSON fields":   data(encoder{text: "lost"}, "is stored as {}"),
		"a func":                         unencodable(func() {}),
		"a chan in a field":              unencodable(map[string]any{"a": make(chan int)}),
		"a complex number":               unencodable(1i),
		"NaN":                            data(math.NaN(), "float64 is not a number"),
		"infinity":                       data([]float64{math.Inf(-1)}, "[] (float64) is not a number"),
		"a cycle of pointers":            data(cycle, "cycle"),
		"a cycle of lists":               data(list, "cycle"),
		"a cycle of maps":                data(dictionary, "cycle"),
		"a marshaller that panics":       data(panics{}, "marshalling it panicked: boom"),
		"one of them in a field":         data(map[string]any{"a": []panics{{}}}, "marshalling it panicked: boom"),
		"a marshaller of broken JSON":    data(notJSON{}, "the output of publish_test.notJSON is not JSON"),
		"a broken json.Number":           data(badNumber{"1x"}, "N (json.Number) is not a number"),
		"a number beyond jsonb":          data(badNumber{"1e131072"}, "number at byte 5 has more than"),
		"broken raw JSON":                data(json.RawMessage(`{"a":}`), "is not JSON: invalid character at byte 6"),
		"empty raw JSON":                 data(json.RawMessage{}, "is not JSON: unexpected end"),
		"two raw values":                 data(json.RawMessage(`1 2`), "is not JSON"),
		"raw JSON with a BOM":            data(json.RawMessage("\ufeff{}"), "is not JSON"),
		"broken raw JSON in a field":     data(withRaw{json.RawMessage(`{`)}, "is not JSON"),
		"raw JSON in a field, not UTF-8": data(withRaw{json.RawMessage("\"\xff\"")}, "not valid UTF-8"),
		"a string that is not UTF-8":     data("M\xfcller", "not valid UTF-8"),
		"NUL in a string":                data("a\x00b", "contains NUL"),
		"NUL in a name":                  data(map[string]int{"\x00": 1}, "contains NUL"),
		"a lone surrogate in raw JSON":   data(json.RawMessage(`["\ud800"]`), "surrogate"),
		"bytes":                          data([]byte(`{}`), "ambiguous"),
		"an envelope":                    data(event.Envelope{Version: 1, Data: json.RawMessage(`{}`)}, "pass only its Data and Version"),
		"a pointer to an envelope":       data(&event.Envelope{}, "pass only its Data and Version"),
	}
	for name, tt := range tests {
		t.Run(name, func(t *testing.T) {
			t.Parallel()
			m := validMessage()
			tt.change(&m)
			_, problems := publish.Check(t.Context(), m)
			if len(problems) != 1 {
				t.Fatalf("problems = %v, want one with %s", problems, tt.field)
			}
			expect.Equal(t, "invalid field", problems[0].Field, tt.field)
			wantText(t, problems[0].Err, tt.text)
		})
	}
}
