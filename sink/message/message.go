// Package message contains the building blocks of broker sinks and sources.
//
// A sink renders an event with a [Form], names its destination with a [Template], and keeps the
// order within a batch with [PublishRuns]. A source implements [Reader], and [NewSource] adds
// parsing, retries and logging.
//
// By default a message's body is the event's data. The headers follow three conventions at once:
// Debezium's outbox router (id, eventType), the CloudEvents binary mode (ce_id and so on, with the
// prefix of the broker's binding) and W3C Trace Context (traceparent).
package message

import (
	"cmp"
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

// Form renders events as the headers and bodies of one broker's messages.
type Form struct {
	source     string
	structured bool
	headers    cloudevent.Headers
}

// Format is the address option that selects the CloudEvents mode. Pass its value to [NewForm].
var Format = sink.Option{
	Name:    "format",
	Default: "binary",
	Help:    "binary: the body is the event's data; structured: it is the whole CloudEvent, as JSON",
}

// Formats are the values of the option [Format].
var Formats = []string{"binary", "structured"}

// NewForm returns a Form whose CloudEvents headers begin with prefix, such as "ce_". source is the
// CloudEvents source of all events, and defaults to "/outbox". format is one of [Formats].
func NewForm(prefix, source, format string) Form {
	source = cmp.Or(source, "/outbox") // A CloudEvent without a source is invalid.
	return Form{source: source, structured: format == "structured", headers: cloudevent.NewHeaders(prefix)}
}

// Check returns an error if [Form.Render] would omit or alter one of the publisher's attributes. A
// sink must then fail the event: see [cloudevent.CheckAttributes].
func (f *Form) Check(e *event.Event) error {
	if f.structured {
		return cloudevent.CheckAttributes(e)
	}
	return f.headers.CheckAttributes(e)
}

// Render returns the headers and the body for e. It omits headers with an empty value.
//
// The header traceparent carries the delivery's span from ctx. In a batch, or if ctx has no span,
// it carries the publisher's span.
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

// ContentType returns the media type of message bodies. An event that was received with binary data
// can have its own type instead.
func (f *Form) ContentType() string {
	if f.structured {
		return cloudevent.ContentType
	}
	return "application/json"
}

// Template builds the name of an event's topic, subject or stream. The placeholders
// {aggregate_type}, {aggregate_id} and {type} are replaced with the event's values.
//
// In those values, every byte except ASCII letters, digits, "_" and "-" is escaped as _XX in
// hexadecimal, so that event data cannot add a level or a wildcard. An empty value becomes "_".
type Template struct{ segments []segment }

// segment is either literal text or a placeholder.
type segment struct {
	text  string
	value func(*event.Event) string // nil for literal text
}

var placeholders = map[string]func(*event.Event) string{
	"{aggregate_type}": func(e *event.Event) string { return e.AggregateType },
	"{aggregate_id}":   func(e *event.Event) string { return e.AggregateID.String() },
	"{type}":           func(e *event.Event) string { return e.Type },
}

// ParseTemplate parses a [Template]. It returns an error for an unknown placeholder.
func ParseTemplate(text string) (Template, error) {
	var t Template
	for text != "" {
		open := strings.IndexByte(text, '{')
		if open < 0 {
			open = len(text)
		}
		if open > 0 {
			t.segments = append(t.segments, segment{text: text[:open]})
			text = text[open:]
			continue
		}
		end := strings.IndexByte(text, '}') + 1
		value := placeholders[text[:end]]
		if value == nil {
			return t, fmt.Errorf("%q has a field that does not exist: there are {aggregate_type}, {aggregate_id} and {type}", text)
		}
		t.segments = append(t.segments, segment{value: value})
		text = text[end:]
	}
	return t, nil
}

// For returns the name of the destination of e.
func (t Template) For(e *event.Event) string {
	var name strings.Builder
	for _, p := range t.segments {
		if p.value == nil {
			name.WriteString(p.text)
			continue
		}
		value := p.value(e)
		if value == "" { // avoid an empty level in a subject or topic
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

// Pattern returns the template with each placeholder replaced by wildcard.
func (t Template) Pattern(wildcard string) string {
	var name strings.Builder
	for _, p := range t.segments {
		if p.value == nil {
			name.WriteString(p.text)
		} else {
			name.WriteString(wildcard)
		}
	}
	return name.String()
}
