package cloudevent

import (
	"crypto/sha256"
	"encoding/json"
	"fmt"
	"maps"
	"slices"
	"strconv"
	"strings"
	"time"

	"github.com/outbox/outbox/event"
)

// Refused wraps a message that cannot be stored as it is. It returns an event of the type
// [event.RefusedType] that holds the whole message and the reason.
//
// The event's id is a hash of the message and its Place. An inbox therefore stores a redelivered
// message only once, and still accepts a corrected event with the id of the refused one.
func (m *Message) Refused(reason error) *Event {
	r := event.Refused{Place: escapeToASCII(m.Place), Headers: refusedHeaders(m.Headers), Properties: refusedHeaders(m.Properties)}
	r.Body, r.BodyBytes = textOrBytes(string(m.Body))
	hash := sha256.New()
	_ = json.NewEncoder(hash).Encode(r) // strings and bytes always marshal
	r.Reason = escapeToASCII(strings.ReplaceAll(reason.Error(), "\n", "; "))
	data, _ := json.Marshal(r)
	return &Event{ID: fmt.Sprintf("%x", hash.Sum(nil)), Source: "inbox", Type: event.RefusedType, Data: data}
}

// Refused calls [Message.Refused] on the message that carried e. If e.Message is nil, it builds a
// message with the attributes of e as headers and the data as the body.
func (e *Event) Refused(reason error) *Event {
	if e.Message != nil {
		return e.Message.Refused(reason)
	}
	headers := []Header{
		{"id", e.ID},
		{"source", e.Source},
		{"type", e.Type},
		{"subject", e.Subject},
		{"aggregatetype", e.AggregateType},
		{"correlationid", e.CorrelationID},
		{"causationid", e.CausationID},
		{"traceparent", e.TraceParent},
		{"tracestate", e.TraceState},
	}
	m := Message{Headers: slices.DeleteFunc(headers, func(h Header) bool { return h.Value == "" }), Body: e.Data}
	if !e.Time.IsZero() {
		m.Headers = append(m.Headers, Header{"time", e.Time.Format(time.RFC3339Nano)})
	}
	if e.Version != 0 {
		m.Headers = append(m.Headers, Header{"eventversion", strconv.Itoa(e.Version)})
	}
	for _, name := range slices.Sorted(maps.Keys(e.Attributes)) {
		m.Headers = append(m.Headers, Header{name, string(e.Attributes[name])})
	}
	if decoded, ok := decodeBase64(e.Data); ok && e.Binary {
		m.Body = decoded
	}
	return m.Refused(reason)
}

// refusedHeaders converts headers to their stored form. It sorts them by name to keep the hash
// stable, because most broker clients provide headers in a map.
func refusedHeaders(headers []Header) []event.RefusedHeader {
	list := make([]event.RefusedHeader, len(headers))
	byName := func(a, b Header) int { return strings.Compare(a.Name, b.Name) }
	for i, h := range slices.SortedStableFunc(slices.Values(headers), byName) {
		list[i].Name, list[i].NameBytes = textOrBytes(h.Name)
		list[i].Value, list[i].ValueBytes = textOrBytes(h.Value)
	}
	return list
}

func unprintable(r rune) bool { return r < ' ' || r > '~' }

// textOrBytes returns s as a string if it is plain ASCII text, and otherwise as bytes, which JSON
// encodes in base64.
func textOrBytes(s string) (string, []byte) {
	if strings.ContainsFunc(s, func(r rune) bool { return unprintable(r) && !strings.ContainsRune("\t\r\n", r) }) {
		return "", []byte(s)
	}
	return s, nil
}

// escapeToASCII returns s, with Go's escape sequences if it is not printable ASCII.
func escapeToASCII(s string) string {
	if !strings.ContainsFunc(s, unprintable) {
		return s
	}
	quoted := strconv.QuoteToASCII(s)
	return quoted[1 : len(quoted)-1]
}
