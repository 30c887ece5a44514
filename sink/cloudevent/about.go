package cloudevent

import (
	"bytes"
	"cmp"
	"encoding/json"
	"slices"
	"strings"

	"github.com/google/uuid"

	"github.com/outbox/outbox/event"
	"github.com/outbox/outbox/internal/lib/input"
)

// bindingPrefixes are the header prefixes of the CloudEvents protocol bindings, in lower case: one
// for NATS, one for Kafka and Redis, and two for AMQP.
var bindingPrefixes = []string{"ce-", "ce_", "cloudevents:", "cloudevents_"}

// RefusedIsAbout reports whether a message that an inbox refused belongs to the given aggregate. An
// erasure uses it to find the aggregate's refused messages.
//
// The message is invalid, so only the attributes that identify an aggregate are read. A message
// with two subjects, or with the key of another aggregate, belongs to both aggregates.
func RefusedIsAbout(r event.Refused, aggregateType string, id uuid.UUID) bool {
	m := &Message{Place: r.Place, Headers: restoreHeaders(r.Headers), Properties: restoreHeaders(r.Properties)}
	found := m.aggregateAttributesInHeaders()
	if m.isStructured() || len(found.keys())+len(found[event.KeyAttribute]) == 0 {
		found = aggregateAttributesInBody([]byte(cmp.Or(r.Body, string(r.BodyBytes))))
	}
	if !slices.Contains(found.types(), aggregateType) {
		return false
	}
	isKey := func(key string) bool { return event.AggregateID(aggregateType, key) == id }
	return slices.ContainsFunc(found.keys(), isKey) || slices.ContainsFunc(found[event.KeyAttribute], isKey)
}

// restoreHeaders undoes [refusedHeaders].
func restoreHeaders(kept []event.RefusedHeader) []Header {
	headers := make([]Header, len(kept))
	for i, h := range kept {
		headers[i] = Header{cmp.Or(h.Name, string(h.NameBytes)), cmp.Or(h.Value, string(h.ValueBytes))}
	}
	return headers
}

// aggregateAttributes collects the attributes that can identify an aggregate, by name. An invalid
// message can have several values for one attribute.
type aggregateAttributes map[string][]string

func (a aggregateAttributes) add(name, value string) {
	if value != "" && slices.Contains([]string{"aggregatetype", "source", "subject", "id", event.KeyAttribute}, name) {
		a[name] = append(a[name], value)
	}
}

func (a aggregateAttributes) types() []string { return a.valuesOr("aggregatetype", "source") }

func (a aggregateAttributes) keys() []string { return a.valuesOr("subject", "id") }

func (a aggregateAttributes) valuesOr(name, fallback string) []string {
	if len(a[name]) > 0 {
		return a[name]
	}
	return a[fallback]
}

// aggregateAttributesInHeaders reads a message in the binary mode. A stored message does not record
// its protocol binding, so the prefixes of all bindings are accepted.
func (m *Message) aggregateAttributesInHeaders() aggregateAttributes {
	prefixed := make(aggregateAttributes)
	bare := make(aggregateAttributes)
	// Unlike other producers, Outbox's NATS sink does not percent-encode attributes.
	fromSink := m.get("ce-outboxid") != "" && m.get("eventType") != ""
	for _, h := range m.Headers {
		bare.add(h.Name, h.Value)
		for _, prefix := range bindingPrefixes {
			name, ok := strings.CutPrefix(strings.ToLower(h.Name), prefix)
			switch {
			case ok && prefix == "ce-" && !fromSink:
				prefixed.add(name, parseHeaderValue(h.Value))
			case ok:
				prefixed.add(name, h.Value)
			}
		}
	}
	// [Event.Refused] writes headers without a prefix if the event has no message.
	if len(prefixed) == 0 && m.Place == "" && len(bare.types()) > 0 {
		return bare
	}
	return prefixed
}

// aggregateAttributesInBody reads a message in the structured mode, up to the first error in the
// JSON.
func aggregateAttributesInBody(body []byte) aggregateAttributes {
	body, _ = input.Decode(body) // The text before a fault may have the attributes.
	found := make(aggregateAttributes)
	decoder := json.NewDecoder(bytes.NewReader(body))
	if first, _ := decoder.Token(); first != json.Delim('{') {
		return found
	}
	for {
		token, _ := decoder.Token()
		name, ok := token.(string)
		if !ok {
			return found
		}
		var value json.RawMessage
		if err := decoder.Decode(&value); err != nil {
			return found
		}
		if !isNull(value) {
			found.add(name, textOf(value))
		}
	}
}
