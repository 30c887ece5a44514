package cloudevent

import (
	"unicode"
	"unicode/utf8"

	"github.com/outbox/outbox/event"
)

// maxKeyBytes bounds the attribute aggregatekey, as [HeaderValue] writes it. Together with the
// relayed attributes it stays well below the 8 KiB that some servers allow for all headers.
const maxKeyBytes = 1 << 10

// sendable returns key, or "" if a receiver could refuse the event because of it: the key is too
// long, or has a character that CloudEvents forbids in an attribute. A key is never cut or changed,
// since it could then name another aggregate.
//
// https://github.com/cloudevents/spec/blob/v1.0.2/cloudevents/spec.md#type-system
func sendable(key string) string {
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

// WithoutAggregateKey returns a copy of e that does not have the aggregate's own key, also not
// among the attributes that it was received with.
func WithoutAggregateKey(e *event.Event) *event.Event {
	var kept []byte
	for name, value := range e.Metadata.Attributes.All() {
		switch name {
		case event.KeyAttribute, renamed[event.KeyAttribute]:
			continue
		case "subject", renamed["subject"]:
			if event.OwnKey(e.AggregateType, e.AggregateID, textOf(value)) != "" {
				continue
			}
		}
		kept = append(kept, `,"`+name+`":`...) // All yields a name with its escapes
		kept = append(kept, value...)
	}
	if kept != nil {
		kept[0] = '{'
		kept = append(kept, '}')
	}
	without := *e
	without.Metadata.AggregateKey = ""
	without.Metadata.Attributes = event.Attributes(kept)
	return &without
}
