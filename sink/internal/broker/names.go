package broker

import (
	"errors"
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

// Ordered is the option that [CheckOrder] reads.
var Ordered = sink.Option{
	Name:    "ordered",
	Default: "true",
	Help:    "false: allow a destination for each {type}, although an aggregate's events then lose their order",
}

// CheckOrder returns an error if template spreads the events of one aggregate over several topics,
// streams or queues, unless the address accepts that they lose their order. A source always passes,
// because the sender has chosen the destinations.
func CheckOrder(a *sink.Address, template string) error {
	if a.Yes(Ordered.Name) && a.Group == "" && strings.Contains(template, "{type}") {
		return errors.New("with {type} in the destination, an aggregate's events lose their order: use {aggregate_type}, or accept that with ?ordered=false")
	}
	return nil
}
