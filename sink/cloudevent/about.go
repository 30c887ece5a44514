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

// bindingPrefixes are those of NATS, of Kafka and Redis, and the two of AMQP, in lower case.
var bindingPrefixes = []string{"ce-", "ce_", "cloudevents:", "cloudevents_"}

// RefusedIsAbout reports whether an inbox would have stored a refused message in an aggregate. It
// reads only the attributes that name the aggregate, since the rest of the message is faulty. A
// message with two subjects, or with the key of another aggregate, is about both aggregates.
func RefusedIsAbout(r event.Refused, aggregateType string, id uuid.UUID) bool {
	m := &Message{Place: r.Place, Headers: keptHeaders(r.Headers), Properties: keptHeaders(r.Properties)}
	named := m.namesInHeaders()
	if m.isStructured() || len(named.keys())+len(named[event.KeyAttribute]) == 0 {
		named = namesInBody([]byte(cmp.Or(r.Body, string(r.BodyBytes))))
	}
	isKey := func(key string) bool { return event.AggregateID(aggregateType, key) == id }
	return slices.Contains(named.types(), aggregateType) && (slices.ContainsFunc(named.keys(), isKey) || slices.ContainsFunc(named[event.KeyAttribute], isKey))
}

// keptHeaders undoes [refusedHeaders].
func keptHeaders(kept []event.RefusedHeader) []Header {
	headers := make([]Header, len(kept))
	for i, h := range kept {
		headers[i] = Header{cmp.Or(h.Name, string(h.NameBytes)), cmp.Or(h.Value, string(h.ValueBytes))}
	}
	return headers
}

// names has all values of the attributes that can name an aggregate.
type names map[string][]string

func (n names) add(name, value string) {
	if value != "" && slices.Contains([]string{"aggregatetype", "source", "subject", "id", event.KeyAttribute}, name) {
		n[name] = append(n[name], value)
	}
}

func (n names) types() []string { return n.either("aggregatetype", "source") }

func (n names) keys() []string { return n.either("subject", "id") }

func (n names) either(name, fallback string) []string {
	if len(n[name]) > 0 {
		return n[name]
	}
	return n[fallback]
}

// namesInHeaders reads the attributes of the binary mode. The copy of a message does not say which
// binding it came by, so any prefix counts.
func (m *Message) namesInHeaders() names {
	prefixed := make(names)
	bare := make(names)
	fromSink := m.get("ce-outboxid") != "" && m.get("eventType") != "" // ours does not percent-encode
	for _, h := range m.Headers {
		bare.add(h.Name, h.Value)
		for _, prefix := range bindingPrefixes {
			name, ok := strings.CutPrefix(strings.ToLower(h.Name), prefix)
			switch {
			case ok && prefix == "ce-" && !fromSink:
				prefixed.add(name, ParseHeaderValue(h.Value))
			case ok:
				prefixed.add(name, h.Value)
			}
		}
	}
	if len(prefixed) == 0 && m.Place == "" && len(bare.types()) > 0 { // see [Event.Refused]
		return bare
	}
	return prefixed
}

// namesInBody reads the attributes of the structured mode, up to the first error in the JSON.
func namesInBody(body []byte) names {
	if text, err := input.Decode(body); err == nil {
		body = text
	}
	body = bytes.TrimPrefix(body, []byte("\ufeff")) // Decode has refused a body that is not UTF-8
	named := make(names)
	decoder := json.NewDecoder(bytes.NewReader(body))
	if first, _ := decoder.Token(); first != json.Delim('{') {
		return named
	}
	for {
		token, _ := decoder.Token()
		name, ok := token.(string)
		if !ok {
			return named
		}
		var value json.RawMessage
		if err := decoder.Decode(&value); err != nil {
			return named
		}
		if !isNull(value) {
			named.add(name, textOf(value))
		}
	}
}
