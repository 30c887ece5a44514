package event

// RefusedType is the type of the event in which the inbox preserves a broker message that it
// rejected. The event's data is a [Refused]. Wildcard subscriptions do not match this type. Unless
// a subscriber names it explicitly, the event becomes a dead letter.
const RefusedType = "outbox.refused"

// Refused is a complete broker message that could not be stored as a regular event. Readable ASCII
// is kept as text, and anything else as base64, so that a database of any encoding can store it.
type Refused struct {
	// Reason explains why the message was rejected.
	Reason string `json:"reason"`
	// Place is the message's location in the broker.
	Place string `json:"place,omitempty"`
	// Headers are the message's headers. A name can occur more than once.
	Headers []RefusedHeader `json:"headers,omitempty"`
	// Properties are the broker's other fields of the message, such as Kafka's key.
	Properties []RefusedHeader `json:"properties,omitempty"`
	// Body holds the message's body if it is readable ASCII. Otherwise BodyBytes does.
	Body      string `json:"body,omitempty"`
	BodyBytes []byte `json:"body_base64,omitempty"`
}

// RefusedHeader is a header of a [Refused] message. The name is in either Name or NameBytes, and
// the value in either Value or ValueBytes.
type RefusedHeader struct {
	Name       string `json:"name,omitempty"`
	NameBytes  []byte `json:"name_base64,omitempty"`
	Value      string `json:"value,omitempty"`
	ValueBytes []byte `json:"value_base64,omitempty"`
}
