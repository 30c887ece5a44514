package cloudevent

import (
	"unicode"
	"unicode/utf8"

	"github.com/outbox/outbox/event"
)

// maxKeyBytes limits the attribute aggregatekey after encoding with [HeaderValue]. Together with
// maxRelayedBytes it stays well below the 8 KiB that some servers allow for all headers.
const maxKeyBytes = 1 << 10

// sendableKey returns key, or "" if the key could make a receiver reject the event: it is too long,
// or has a character that CloudEvents forbids in an attribute. A key is never truncated or changed,
// since it could then identify another aggregate.
//
// https://github.com/cloudevents/spec/blob/v1.0.2/cloudevents/spec.md#type-system
func sendableKey(key string) string {
	if len(key) > maxKeyBytes || !utf8.ValidString(key) {
		return ""
	}
	size := 0
	for _, r := range key {
		switch {
		case !needsEscape(r):
			size++
		case unicode.IsControl(r), unicode.Is(unicode.Noncharacter_Code_Point, r):
			return ""
		default:
			size += len("%XX") * utf8.RuneLen(r)
		}
	}
	if size > maxKeyBytes {
		return ""
	}
	return key
}

// WithoutAggregateKey returns a copy of e without the aggregate key. If e was received from another
// service, the key is also removed from its received attributes.
func WithoutAggregateKey(e *event.Event) *event.Event {
	var kept []byte
	for name, value := range e.Metadata.Attributes.All() {
		switch name {
		case event.KeyAttribute, relayNames[event.KeyAttribute]:
			continue
		case "subject", relayNames["subject"]:
			if event.OwnKey(e.AggregateType, e.AggregateID, textOf(value)) != "" {
				continue
			}
		}
		kept = appendString(append(kept, ','), name)
		kept = append(kept, ':')
		kept = append(kept, value...)
	}
	if kept != nil {
		kept[0] = '{' // replaces the leading comma
		kept = append(kept, '}')
	}
	stripped := *e
	stripped.Metadata.AggregateKey = ""
	stripped.Metadata.Attributes = event.Attributes(kept)
	return &stripped
}
