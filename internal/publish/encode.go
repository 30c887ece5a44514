package publish

import (
	"encoding/json"
	"errors"
	"fmt"

	"github.com/outbox/outbox/event"
	"github.com/outbox/outbox/internal/lib/jsontype"
	"github.com/outbox/outbox/internal/publish/validate"
)

// Row is a validated message, ready for the INSERT. Every value is sent as text for the server to
// parse, because all drivers and all pgx execution modes send text in the same way.
type Row struct {
	aggregateType, aggregateID, eventType string
	envelope                              event.Envelope
	hasOwnTrace                           bool    // whether the message has set a traceparent
	occurredAt                            *string // nil for the database's now()
	lockAggregate                         bool
}

// Payload returns the envelope as JSON.
func (r *Row) Payload() string {
	return string(r.envelope.AppendJSON(make([]byte, 0, len(r.envelope.Data)+256)))
}

// Encoder is a definition's own way to encode its data.
type Encoder interface {
	// Encode returns data as JSON. ok is false if the caller has replaced the data of the
	// definition's message by a value of another type.
	Encode(data any) (text []byte, ok bool, err error)
}

// marshal returns the data of m as JSON text that jsonb accepts.
func (m *Message) marshal() (_ json.RawMessage, err error) {
	// The caller's MarshalJSON or codec can panic, for instance on a nil pointer. That must not
	// crash the service.
	defer func() {
		if r := recover(); r != nil {
			err = fmt.Errorf("marshalling it panicked: %v", r)
		}
	}()
	if m.Encoder != nil {
		text, ok, err := m.Encoder.Encode(m.Data)
		if err != nil {
			return nil, err
		}
		if ok {
			return text, validate.JSON(text)
		}
	}

	switch data := m.Data.(type) {
	case json.RawMessage:
		if data == nil {
			data = json.RawMessage("null")
		}
		// Bypass encoding/json, which would copy the text.
		return data, validate.JSON(data)
	case []byte:
		return nil, errors.New("is a []byte, which is ambiguous: use json.RawMessage for JSON text, and a struct with a []byte field for binary data, which is stored as base64")
	case event.Envelope, *event.Envelope:
		return nil, errors.New("is an event.Envelope: Publish adds the envelope, so pass only its Data and Version")
	}

	text, err := jsontype.Marshal(m.Data)
	if err != nil {
		return nil, err
	}
	return text, validate.JSONB(text)
}
