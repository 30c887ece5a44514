// Package message renders events for brokers. The body is the event's data. Headers say the rest,
// in the words of three conventions at once: Debezium's outbox router (id, eventType), CloudEvents
// in binary mode (ce_id and so on, with the prefix of the broker's binding) and W3C Trace Context
// (traceparent).
package message

import (
	"context"
	"fmt"
	"strings"

	"go.opentelemetry.io/otel/propagation"
	"go.opentelemetry.io/otel/trace"

	"github.com/outbox/outbox/event"
	"github.com/outbox/outbox/internal/lib/spans"
	"github.com/outbox/outbox/sink"
	"github.com/outbox/outbox/sink/cloudevent"
)

// Header is one header of a message.
type Header struct{ Name, Value string }

// Form is how a broker's messages look.
type Form struct {
	source     string
	structured bool
	headers    cloudevent.Headers
}

// Format is the option of an address that [NewForm] takes.
var Format = sink.Option{Name: "format", Default: "binary", Help: "binary: the body is the event's data; structured: it is the whole CloudEvent, as JSON"}

// Formats are the values of the option [Format].
var Formats = []string{"binary", "structured"}

// NewForm returns the form for a binding whose headers begin with the prefix, such as "ce_". source
// is the CloudEvents source of all events.
func NewForm(prefix, source, format string) Form {
	return Form{source: source, structured: format == "structured", headers: cloudevent.NewHeaders(prefix)}
}

// Render returns the headers and the body of an event. ctx is that of the delivery: its span
// becomes traceparent. Without one, and in a batch, that is the publisher's. A header without a
// value is left out.
func (f *Form) Render(ctx context.Context, e *event.Event) (headers []Header, body []byte) {
	list := make([]Header, 0, 20)
	add := func(name, value string) {
		if cloudevent.AlwaysEncoded(name) {
			value = cloudevent.HeaderValue(value)
		}
		if value != "" {
			list = append(list, Header{name, value})
		}
	}
	contentType := f.ContentType()
	if !f.structured {
		contentType, body = cloudevent.Body(e)
	}
	add("content-type", contentType)
	add("id", e.PublicID.String())
	add("eventType", e.Type)
	if !f.structured {
		f.headers.Each(f.source, e, add)
	}
	parent := e.Metadata.TraceParent
	state := e.Metadata.TraceState
	if trace.SpanContextFromContext(ctx).IsValid() && !spans.InBatch(ctx) {
		span := propagation.MapCarrier{}
		propagation.TraceContext{}.Inject(ctx, span)
		parent = span["traceparent"]
		state = span["tracestate"]
	}
	add("traceparent", parent)
	add("tracestate", state)
	if f.structured {
		return list, cloudevent.Append(nil, f.source, e)
	}
	return list, body
}

// ContentType returns the media type of the bodies, except for those of received binary data.
func (f *Form) ContentType() string {
	if f.structured {
		return cloudevent.ContentType
	}
	return "application/json"
}

// Template names where an event goes: a topic, subject or stream. {aggregate_type}, {aggregate_id}
// and {type} stand for the event's own. Letters, digits, "_" and "-" of them stay. Any other byte
// becomes _XX in hexadecimal, so that data adds no level and no wildcard. An empty one becomes _.
type Template struct{ parts []part }

type part struct {
	text string
	of   func(*event.Event) string // nil: the text
}

var fields = map[string]func(*event.Event) string{
	"{aggregate_type}": func(e *event.Event) string { return e.AggregateType },
	"{aggregate_id}":   func(e *event.Event) string { return e.AggregateID.String() },
	"{type}":           func(e *event.Event) string { return e.Type },
}

// ParseTemplate returns an error for a field that does not exist.
func ParseTemplate(text string) (Template, error) {
	var t Template
	for text != "" {
		open := strings.IndexByte(text, '{')
		if open < 0 {
			open = len(text)
		}
		if open > 0 {
			t.parts = append(t.parts, part{text: text[:open]})
			text = text[open:]
			continue
		}
		end := strings.IndexByte(text, '}') + 1
		of := fields[text[:end]]
		if of == nil {
			return t, fmt.Errorf("%q has a field that does not exist: there are {aggregate_type}, {aggregate_id} and {type}", text)
		}
		t.parts = append(t.parts, part{of: of})
		text = text[end:]
	}
	return t, nil
}

// For returns the name for an event.
func (t Template) For(e *event.Event) string {
	var name strings.Builder
	for _, p := range t.parts {
		if p.of == nil {
			name.WriteString(p.text)
			continue
		}
		value := p.of(e)
		if value == "" { // else a subject or topic would have an empty part
			name.WriteByte('_')
		}
		for _, c := range []byte(value) {
			if c >= 'a' && c <= 'z' || c >= 'A' && c <= 'Z' || c >= '0' && c <= '9' || c == '_' || c == '-' {
				name.WriteByte(c)
			} else {
				fmt.Fprintf(&name, "_%02X", c)
			}
		}
	}
	return name.String()
}

// Pattern returns the template with a wildcard in place of each field.
func (t Template) Pattern(wildcard string) string {
	var name strings.Builder
	for _, p := range t.parts {
		if p.of == nil {
			name.WriteString(p.text)
		} else {
			name.WriteString(wildcard)
		}
	}
	return name.String()
}
