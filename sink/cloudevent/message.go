package cloudevent

import (
	"cmp"
	"fmt"
	"slices"
	"strings"
	"unicode/utf8"
)

// Message is an unparsed broker message or HTTP request, which may carry an event.
type Message struct {
	// Place describes the message's position in the broker, such as a topic and an offset. It must
	// be the same when the message is redelivered.
	Place string
	// Headers may contain the same name more than once.
	Headers []Header
	// Properties are the broker's metadata other than headers, such as Kafka's record key. A
	// property content-type takes precedence over a header of that name.
	Properties []Header
	Body       []byte
	// Encoded is true if attribute values are encoded with [HeaderValue], as in HTTP and NATS.
	Encoded bool
}

// Header is a header or a property of a [Message]. Its name and its value can be any bytes.
type Header struct{ Name, Value string }

// get returns the value of the first property or header with the given name, ignoring case.
func (m *Message) get(name string) string {
	for _, list := range [][]Header{m.Properties, m.Headers} {
		for _, h := range list {
			if strings.EqualFold(h.Name, name) {
				return h.Value
			}
		}
	}
	return ""
}

// isStructured reports whether the content type says that the body is the whole event.
func (m *Message) isStructured() bool {
	return strings.HasPrefix(strings.ToLower(m.get("content-type")), "application/cloudevents")
}

// amqpUnderscoreHeaders uses the alternative prefix of the AMQP binding (section 3.1.3.1). One
// queue can hold messages with either prefix.
var amqpUnderscoreHeaders = NewHeaders("cloudEvents_")

// ParseMessage reads the event of a message, in the binary or the structured mode.
func (h *Headers) ParseMessage(m *Message) (e *Event, err error) {
	if h.prefix == "cloudEvents:" && !h.HasID(m.get) {
		h = &amqpUnderscoreHeaders
	}
	encoding := strings.ToLower(m.get("content-encoding"))
	switch {
	case slices.Contains([]string{"gzip", "x-gzip", "deflate", "compress", "br", "zstd"}, encoding):
		err = fmt.Errorf("the body is compressed with %s: send it uncompressed", encoding)
	case m.isStructured() || !h.HasID(m.get):
		e, err = Parse(m.Body)
	default:
		e, err = h.parseBinary(m)
	}
	if err != nil {
		return nil, err
	}
	e.Message = m
	return e, nil
}

// HasID reports whether a message has the id header, which indicates the binary mode.
func (h *Headers) HasID(attribute func(name string) string) bool { return attribute(h.id) != "" }

func (h *Headers) parseBinary(m *Message) (*Event, error) {
	a := make(attributes, len(m.Headers))
	for _, header := range m.Headers {
		n := len(h.prefix)
		if len(header.Name) < n || !strings.EqualFold(header.Name[:n], h.prefix) {
			continue
		}
		if m.Encoded || AlwaysEncoded(header.Name) {
			header.Value = parseHeaderValue(header.Value)
		}
		if !utf8.ValidString(header.Value) {
			return nil, fmt.Errorf("the header %.100q is not valid UTF-8", header.Name)
		}
		value := appendString(make([]byte, 0, len(header.Value)+2), header.Value)
		if err := a.add(strings.ToLower(header.Name[n:]), value); err != nil {
			return nil, err
		}
	}

	contentType := cmp.Or(m.get("content-type"), textOf(a["datacontenttype"]))
	if !utf8.ValidString(contentType) {
		return nil, fmt.Errorf("the content type %.100q is not valid UTF-8", contentType)
	}
	if contentType != "" && a["datacontenttype"] == nil {
		a["datacontenttype"] = appendString(nil, contentType)
	}
	data, binary, err := bodyAsJSON(contentType, m.Body)
	if err != nil {
		return nil, err
	}
	return a.toEvent(h.prefix, data, binary)
}
