package cloudevent

import (
	"encoding/json"
	"iter"
	"slices"
	"strings"

	"github.com/outbox/outbox/event"
)

const (
	// maxShortText is the longest content type and name of a header that AMQP can carry.
	maxShortText = 255
	// maxRelayedHeaders and maxRelayedBytes bound the headers for received attributes. Servers
	// and brokers refuse a message with too many, some from 100 headers or 8 KiB on.
	maxRelayedHeaders = 32
	maxRelayedBytes   = 4 << 10
)

// ownNames are the members that [Append] writes from the event's own fields.
var ownNames = []string{
	"specversion", "id", "source", "type", "time", "outboxid", "aggregatetype", "eventversion",
	"correlationid", "causationid", "traceparent", "tracestate", "data",
}

// renamed has the outgoing names of received attributes that an outgoing event has itself.
var renamed = map[string]string{
	"subject":          "receivedsubject",
	"datacontenttype":  "receivedcontenttype",
	event.KeyAttribute: "receivedaggregatekey",
}

// Body returns the content type and the body of e in the binary mode. That is JSON, unless the
// event was received with bytes as its data.
func Body(e *event.Event) (contentType string, body []byte) {
	if contentType, body, ok := binaryData(e); ok {
		return contentType, body
	}
	return jsonType, e.Data
}

// binaryData returns the bytes that an event was received with, and a content type that a header
// can carry.
func binaryData(e *event.Event) (contentType string, body []byte, ok bool) {
	if !e.Metadata.Binary {
		return "", nil, false
	}
	body, ok = bytesOf(e.Data)
	contentType = strings.TrimSpace(e.Metadata.Attributes.Get("datacontenttype"))
	structured := strings.HasPrefix(strings.ToLower(contentType), "application/cloudevents") // would change the mode
	if contentType == "" || structured || len(contentType) > maxShortText || strings.ContainsFunc(contentType, unprintable) {
		contentType = "application/octet-stream"
	}
	return contentType, body, ok
}

// relayed yields the attributes of a received event that a sink sends on: those that CloudEvents
// allows, and some of them [renamed]. It leaves out an aggregatekey that is the event's own key.
func relayed(a event.Attributes, key string) iter.Seq2[string, json.RawMessage] {
	forbidden := func(r rune) bool { return (r < 'a' || r > 'z') && (r < '0' || r > '9') }
	return func(yield func(string, json.RawMessage) bool) {
		for name, value := range a.All() {
			if name == event.KeyAttribute && (textOf(value) == key || textOf(value) == HeaderValue(key)) {
				continue
			}
			if other, ok := renamed[name]; ok {
				if a.Get(other) != "" { // from an earlier relay
					continue
				}
				name = other
			}
			if name == "" || strings.ContainsFunc(name, forbidden) || slices.Contains(ownNames, name) || isNested(value) {
				continue
			}
			if !yield(name, value) {
				return
			}
		}
	}
}

// eachRelayed calls add for the relayed attributes that fit into headers.
func (h *Headers) eachRelayed(a event.Attributes, key string, add func(name, value string)) {
	headers := maxRelayedHeaders
	room := maxRelayedBytes
	for name, value := range relayed(a, key) {
		name := h.prefix + name
		text := textOf(value)
		if size := len(name) + len(HeaderValue(text)); headers > 0 && size <= room && len(name) <= maxShortText {
			headers = headers - 1
			room = room - size
			add(name, text)
		}
	}
}

// appendRelayed appends the relayed attributes as members of an object.
func appendRelayed(dst []byte, a event.Attributes, key string) []byte {
	for name, value := range relayed(a, key) {
		dst = appendString(append(dst, ','), name)
		dst = append(append(dst, ':'), value...)
	}
	return dst
}
