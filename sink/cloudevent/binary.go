package cloudevent

import (
	"fmt"
	"net/url"
	"regexp"
	"strconv"
	"strings"

	"github.com/outbox/outbox/event"
)

// Headers writes and parses the binary mode, in which the attributes are headers and the body is
// the event's data. It holds the header names of one protocol binding. The attribute
// datacontenttype has no such header, because it is the message's own content type.
type Headers struct {
	prefix string

	specVersion, id, source, eventType, subject, time string
	outboxID, aggregateType, aggregateKey, version    string
	correlation, causation, traceParent, traceState   string
}

// NewHeaders returns the Headers of a binding whose header names begin with prefix, such as "ce-".
func NewHeaders(prefix string) Headers {
	return Headers{
		prefix:        prefix,
		specVersion:   prefix + "specversion",
		id:            prefix + "id",
		source:        prefix + "source",
		eventType:     prefix + "type",
		subject:       prefix + "subject",
		time:          prefix + "time",
		outboxID:      prefix + "outboxid",
		aggregateType: prefix + "aggregatetype",
		aggregateKey:  prefix + event.KeyAttribute,
		version:       prefix + "eventversion",
		correlation:   prefix + "correlationid",
		causation:     prefix + "causationid",
		traceParent:   prefix + "traceparent",
		traceState:    prefix + "tracestate",
	}
}

// Each calls add with the header name and value of each attribute of e, in the order of [Append].
// The value is empty if the event does not have the attribute, and add must then omit the header.
func (h *Headers) Each(source string, e *event.Event, add func(name, value string)) {
	var occurredAt, version string
	if t := e.OccurredAt.UTC(); fitsRFC3339(t) {
		occurredAt = t.Format(timeLayout)
	}
	if e.Version != 0 {
		version = strconv.Itoa(e.Version)
	}
	key := e.OwnKey()
	add(h.specVersion, "1.0")
	add(h.id, e.PublicID.String())
	add(h.source, source)
	add(h.eventType, e.Type)
	add(h.subject, e.AggregateID.String())
	add(h.time, occurredAt)
	add(h.outboxID, strconv.FormatInt(e.ID, 10))
	add(h.aggregateType, e.AggregateType)
	add(h.aggregateKey, sendableKey(key))
	add(h.version, version)
	add(h.correlation, e.Metadata.CorrelationID)
	add(h.causation, e.Metadata.CausationID)
	add(h.traceParent, e.Metadata.TraceParent)
	add(h.traceState, e.Metadata.TraceState)
	if e.Metadata.Attributes != "" {
		h.eachRelayed(e.Metadata.Attributes, key, add)
	}
}

// AlwaysEncoded reports whether a header is encoded with [HeaderValue] even in a message whose
// other headers are not. This applies only to the aggregate key in the NATS binding. NATS headers
// must be ASCII, and some clients cannot read a message with other bytes.
func AlwaysEncoded(name string) bool { return name == "ce-"+event.KeyAttribute }

// HeaderValue encodes an attribute for an HTTP header: a space, a double quote, a percent sign and
// everything outside of printable ASCII becomes %XX.
//
// https://github.com/cloudevents/spec/blob/v1.0.2/cloudevents/bindings/http-protocol-binding.md#3132-http-header-values
func HeaderValue(text string) string {
	if !strings.ContainsFunc(text, needsEscape) {
		return text
	}
	var value strings.Builder
	for _, r := range text { // a byte that is not UTF-8 is read as U+FFFD
		if !needsEscape(r) {
			value.WriteRune(r)
			continue
		}
		for _, b := range []byte(string(r)) {
			fmt.Fprintf(&value, "%%%02X", b)
		}
	}
	return value.String()
}

func needsEscape(r rune) bool { return r <= ' ' || r > '~' || r == '"' || r == '%' }

// A quoted string and an escape within it (RFC 7230, 3.2.6).
var (
	quotedString = regexp.MustCompile(`^"(?:[^"\\]|\\.)*"$`)
	quotedPair   = regexp.MustCompile(`\\(.)`)
)

// parseHeaderValue reverses [HeaderValue]. It also accepts a value in double quotes, as the HTTP
// binding requires.
func parseHeaderValue(value string) string {
	if strings.HasPrefix(value, `"`) && quotedString.MatchString(value) {
		value = quotedPair.ReplaceAllString(value[1:len(value)-1], "$1")
	}
	if text, err := url.PathUnescape(value); err == nil {
		return text
	}
	return value // the sender did not percent-encode it
}
