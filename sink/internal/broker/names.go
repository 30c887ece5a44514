package broker

import (
	"strings"

	"github.com/outbox/outbox/sink"
	"github.com/outbox/outbox/sink/message"
)

// Filter returns the NATS subject or AMQP binding key that matches all names of a template. There
// a wildcard must be a whole word.
func Filter(t message.Template) string {
	const field = "{" // no other text of a template has it
	words := strings.Split(t.Pattern(field), ".")
	for i, word := range words {
		if strings.Contains(word, field) {
			words[i] = "*"
		}
	}
	return strings.Join(words, ".")
}

// IsFixed reports whether a template has no field, so that all events go to one name.
func IsFixed(t message.Template) bool { return t.Pattern("") == t.Pattern("*") }

// WarnOfOrder logs if a template spreads an aggregate over several topics or streams.
func WarnOfOrder(a *sink.Address, template string) {
	if strings.Contains(template, "{type}") {
		a.Log.Warn().Stringer("address", a).
			Msg("order_not_kept: with {type} in the name, consumers get the events of an aggregate out of order; use {aggregate_type}")
	}
}
