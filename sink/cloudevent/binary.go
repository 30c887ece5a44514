package cloudevent

import (
	"fmt"
	"net/url"
	"regexp"
	"strconv"
	"strings"

	"github.com/outbox/outbox/event"
)

// Headers has the names of the headers in the binary mode, where the body of a message is the
// event's data. datacontenttype is not among them: it is the message's own content type.
type Headers struct {
	prefix string

	specVersion, id, source, eventType, subject, time, outboxID, aggregateType, aggregateKey, version, correlation, causation, parent, state string
}

// NewHeaders returns the names for a binding whose headers begin with the prefix, such as "ce-".
func NewHeaders(prefix string) Headers {
	return Headers{
		prefix: prefix, specVersion: prefix + "specversion", id: prefix + "id", source: prefix + "source", eventType: prefix + "type",
		subject: prefix + "subject", time: prefix + "time", outboxID: prefix + "outboxid", aggregateType: prefix + "aggregatetype",
		version: prefix + "eventversion", correlation: prefix + "correlationid", causation: prefix + "causationid",
		parent: prefix + "traceparent", state: prefix + "tracestate", aggregateKey: prefix + event.KeyAttribute,
	}
}

// Each calls add for each attribute of e, in the order of [Append]. The value is empty if the event
// does not have the attribute: such a header must be left out.
func (h *Headers) Each(source string, e *event.Event, add func(name, value string)) {
	at := ""
	version := ""
	if t := e.OccurredAt.UTC(); expressible(t) {
		at = t.Format(timeLayout)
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
	add(h.time, at)
	add(h.outboxID, strconv.FormatInt(e.ID, 10))
	add(h.aggregateType, e.AggregateType)
	add(h.aggregateKey, sendable(key))
	add(h.version, version)
	add(h.correlation, e.Metadata.CorrelationID)
	add(h.causation, e.Metadata.CausationID)
	add(h.parent, e.Metadata.TraceParent)
	add(h.state, e.Metadata.TraceState)
	if e.Metadata.Attributes != "" {
		h.eachRelayed(e.Metadata.Attributes, key, add)
	}
}

// AlwaysEncoded reports whether a header is written as by [HeaderValue] even if the others are not.
// That is the key in the binding of NATS: its headers must be ASCII, and some clients cannot read a
// message with other bytes.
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

// ParseHeaderValue reads what [HeaderValue] writes. It also reads a value in double quotes, as the
// binding demands.
func ParseHeaderValue(value string) string {
	if strings.HasPrefix(value, `"`) && quotedString.MatchString(value) {
		value = quotedPair.ReplaceAllString(value[1:len(value)-1], "$1")
	}
	if text, err := url.PathUnescape(value); err == nil {
		return text
	}
	return value // somebody has not encoded it
}
