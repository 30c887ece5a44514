package cloudevent

import (
	"encoding/json"
	"strings"
	"testing"
	"time"

	"github.com/google/uuid"
	"pgregory.net/rapid"

	"github.com/outbox/outbox/event"
)

// TestParseReadsWhatIsSent sends any event in both modes.
func TestParseReadsWhatIsSent(t *testing.T) {
	t.Parallel()
	rapid.Check(t, func(t *rapid.T) {
		text := func(name string) string { return rapid.String().Draw(t, name) }
		sent := &event.Event{
			PublicID: uuid.UUID(rapid.SliceOfN(rapid.Byte(), 16, 16).Draw(t, "id")), Type: "T" + text("type"), AggregateType: text("aggregate"), AggregateID: uuid.New(),
			OccurredAt: time.UnixMicro(rapid.Int64Range(-60e15, 250e15).Draw(t, "time")).UTC(), Version: rapid.IntRange(0, 1<<40).Draw(t, "version"),
			Data:     rapid.SampledFrom([]json.RawMessage{json.RawMessage(`{"a": 1.50}`), json.RawMessage("null"), json.RawMessage(`"x"`)}).Draw(t, "data"),
			Metadata: event.Metadata{CorrelationID: text("correlation"), CausationID: text("causation"), TraceParent: text("parent"), TraceState: text("state")},
		}
		structured, err := Parse(Append(nil, source, sent))
		if err != nil {
			t.Fatal(err)
		}
		message := &Message{Headers: []Header{{"content-type", "application/json"}}, Body: sent.Data, Encoded: true}
		names := NewHeaders("ce-")
		names.Each(source, sent, func(name, value string) {
			message.Headers = append(message.Headers, Header{name, HeaderValue(value)})
		})
		binary, err := names.ParseMessage(message)
		if err != nil {
			t.Fatal(err)
		}
		for mode, got := range map[string]*Event{"structured": structured, "binary": binary} {
			m := event.Metadata{CorrelationID: got.CorrelationID, CausationID: got.CausationID, TraceParent: got.TraceParent, TraceState: got.TraceState}
			if got.ID != sent.PublicID.String() || got.Source != source || got.Type != sent.Type || got.Subject != sent.AggregateID.String() || got.AggregateType != sent.AggregateType ||
				!got.Time.Equal(sent.OccurredAt) || got.Version != sent.Version || string(got.Data) != string(sent.Data) || m != sent.Metadata {
				t.Errorf("%s: sent %+v, got %+v", mode, sent, got)
			}
		}
	})
}

func TestParseRefuses(t *testing.T) {
	t.Parallel()
	for body, says := range map[string]string{
		"[]": "not a valid JSON CloudEvent",
		"{}": "has no id\nthe CloudEvent has no source\nthe CloudEvent has no type",
		`{"id": 1, "source": "/a", "type": "T", "time": "today"}`: "time is not an RFC 3339 timestamp",
	} {
		if _, err := Parse([]byte(body)); err == nil || !strings.Contains(err.Error(), says) {
			t.Errorf("%s: %v", body, err)
		}
	}
}

func TestParseData(t *testing.T) {
	t.Parallel()
	names := NewHeaders("ce-")
	for _, tt := range []struct{ kind, body, data string }{
		{"application/json; charset=utf-8", `{"a": 1}`, `{"a": 1}`},
		{"", "[1]", "[1]"},
		{"application/vnd.stripe+json", "1", "1"},
		{"text/plain", "hello", `"hello"`},
		{"application/json", "", "null"},
		{"application/json", "{", ""},
	} {
		e, err := names.ParseMessage(&Message{
			Headers: []Header{{"content-type", tt.kind}, {"ce-id", "1"}, {"ce-source", "/a"}, {"ce-type", "T"}},
			Body:    []byte(tt.body),
		})
		if tt.data == "" && err == nil || tt.data != "" && (err != nil || string(e.Data) != tt.data) {
			t.Errorf("%s %q: %+v, %v", tt.kind, tt.body, e, err)
		}
	}
	e, err := Parse([]byte(`{"id": "1", "source": "/a", "type": "T", "data_base64": "aGk="}`))
	if err != nil || string(e.Data) != `"aGk="` {
		t.Errorf("%+v, %v", e, err)
	}
}

func FuzzParse(f *testing.F) {
	f.Add(Append(nil, source, newEvent()))
	f.Fuzz(func(t *testing.T, body []byte) {
		if e, err := Parse(body); err == nil && !json.Valid(e.Data) {
			t.Errorf("%s has the data %s", body, e.Data)
		}
	})
}

func TestTimesOfOtherProducers(t *testing.T) {
	t.Parallel()
	for _, text := range []string{"1970-01-01 00:00:01.5Z", "1970-01-01T05:30:01.5+0530", "1970-01-01 02:00:01.5+02"} {
		if got, err := parseTime(text); got.UnixMilli() != 1500 {
			t.Errorf("%s: %v, %v", text, got, err)
		}
	}
	if got, err := parseTime("1970-01-01 00:00:01"); err == nil {
		t.Errorf("a time without a zone is %v", got)
	}
}
