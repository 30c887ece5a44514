package event

// RefusedType is the type of an event that holds a broker's message which the inbox has refused.
// Its data is a [Refused]. Only a subscriber that names this type gets the event. Without one, the
// event becomes a dead letter.
const RefusedType = "outbox.refused"

// Refused is a whole message that could not be stored as an event. Readable ASCII is kept as text,
// and anything else as base64, so a database of any encoding can store it.
type Refused struct {
	// Reason says what is wrong with the message.
	Reason string `json:"reason"`
	// Place says where the broker had the message.
	Place string `json:"place,omitempty"`
	// Headers can have a name more than once.
	Headers []RefusedHeader `json:"headers,omitempty"`
	// Properties are what the broker carries beside the headers, such as Kafka's key.
	Properties []RefusedHeader `json:"properties,omitempty"`
	// Either Body or BodyBytes has the body.
	Body      string `json:"body,omitempty"`
	BodyBytes []byte `json:"body_base64,omitempty"`
}

// RefusedHeader is a header of a [Refused] message. Its name and its value are each text or bytes.
type RefusedHeader struct {
	Name       string `json:"name,omitempty"`
	NameBytes  []byte `json:"name_base64,omitempty"`
	Value      string `json:"value,omitempty"`
	ValueBytes []byte `json:"value_base64,omitempty"`
}
