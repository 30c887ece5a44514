package cloudevent

import (
	"encoding/json"
	"iter"
	"slices"
	"strings"

	"github.com/outbox/outbox/event"
)

const (
	// maxAMQPShortString is AMQP's limit for a content type or a header name, in bytes.
	maxAMQPShortString = 255
	// maxRelayedHeaders and maxRelayedBytes limit the headers for relayed attributes, which a sink
	// forwards from the publisher or from a received event. Some servers and brokers reject a
	// message once it has 100 headers or 8 KiB of them.
	maxRelayedHeaders = 32
	maxRelayedBytes   = 4 << 10
)

// reservedNames are the attributes that [Append] writes from the event's own fields. Received
// attributes with these names are not relayed.
var reservedNames = []string{
	"specversion", "id", "source", "type", "time", "outboxid", "aggregatetype", "eventversion",
	"correlationid", "causationid", "traceparent", "tracestate", "data",
}

// relayNames renames the received attributes that would collide with those of the outgoing event.
var relayNames = map[string]string{
	"subject":          "receivedsubject",
	"datacontenttype":  "receivedcontenttype",
	event.KeyAttribute: "receivedaggregatekey",
}

// Body returns the content type and the body of e in the binary mode. The body is JSON, unless the
// event was received with binary data.
func Body(e *event.Event) (contentType string, body []byte) {
	if contentType, body, ok := binaryData(e); ok {
		return contentType, body
	}
	return jsonType, e.Data
}

// binaryData returns the binary data of a received event, and a content type that is safe to send
// in a header. ok is false if e has no binary data.
func binaryData(e *event.Event) (contentType string, body []byte, ok bool) {
	if !e.Metadata.Binary {
		return "", nil, false
	}
	body, ok = decodeBase64(e.Data)
	contentType = strings.TrimSpace(e.Metadata.Attributes.Get("datacontenttype"))
	// This content type would make the receiver parse the body as a structured event.
	structured := strings.HasPrefix(strings.ToLower(contentType), "application/cloudevents")
	if contentType == "" || structured || len(contentType) > maxAMQPShortString || strings.ContainsFunc(contentType, unprintable) {
		contentType = "application/octet-stream"
	}
	return contentType, body, ok
}

// relayed yields the attributes of an event that a sink forwards, renamed by [relayNames].
// It skips attributes that CloudEvents does not allow, and an aggregatekey that equals key, the
// event's own aggregate key.
func relayed(a event.Attributes, key string) iter.Seq2[string, json.RawMessage] {
	return func(yield func(string, json.RawMessage) bool) {
		for name, value := range a.All() {
			if name == event.KeyAttribute && (textOf(value) == key || textOf(value) == HeaderValue(key)) {
				continue
			}
			if other, ok := relayNames[name]; ok {
				if a.Get(other) != "" { // keep the value that an earlier service relayed
					continue
				}
				name = other
			}
			if !isValidName(name) || slices.Contains(reservedNames, name) || isNested(value) || isNull(value) {
				continue
			}
			if !yield(name, value) {
				return
			}
		}
	}
}

func isValidName(name string) bool {
	forbidden := func(r rune) bool { return (r < 'a' || r > 'z') && (r < '0' || r > '9') }
	return name != "" && !strings.ContainsFunc(name, forbidden)
}

// eachRelayed calls add for the relayed attributes that fit into headers. It returns the name of
// the first one that does not, or "".
func (h *Headers) eachRelayed(a event.Attributes, key string, add func(name, value string)) (omitted string) {
	headersLeft := maxRelayedHeaders
	bytesLeft := maxRelayedBytes
	for name, value := range relayed(a, key) {
		header := h.prefix + name
		text := textOf(value)
		size := len(header) + len(HeaderValue(text))
		switch {
		case text == "":
		case headersLeft > 0 && size <= bytesLeft && len(header) <= maxAMQPShortString:
			headersLeft--
			bytesLeft -= size
			add(header, text)
		case omitted == "":
			omitted = name
		}
	}
	return omitted
}

// appendRelayed appends the relayed attributes as members of an object.
func appendRelayed(dst []byte, a event.Attributes, key string) []byte {
	for name, value := range relayed(a, key) {
		dst = appendString(append(dst, ','), name)
		dst = append(append(dst, ':'), value...)
	}
	return dst
}
