package broker

import (
	"strings"

	"github.com/outbox/outbox/sink"
	"github.com/outbox/outbox/sink/message"
)

// Filter returns the NATS subject or AMQP binding key that matches every name that t can produce.
// In both systems a wildcard must replace a whole dot-separated word.
func Filter(t message.Template) string {
	const field = "{" // cannot occur in the literal text of a template
	words := strings.Split(t.Pattern(field), ".")
	for i, word := range words {
		if strings.Contains(word, field) {
			words[i] = "*"
		}
	}
	return strings.Join(words, ".")
}

// IsFixed reports whether t has no placeholder, so that all events go to the same destination.
func IsFixed(t message.Template) bool { return t.Pattern("") == t.Pattern("*") }

// WarnOfOrder logs a warning if template spreads the events of one aggregate over several topics or
// streams, which loses their order.
func WarnOfOrder(a *sink.Address, template string) {
	if strings.Contains(template, "{type}") {
		a.Log.Warn().Stringer("address", a).
			Msg("order_not_kept: with {type} in the name, consumers get the events of an aggregate out of order; use {aggregate_type}")
	}
}
