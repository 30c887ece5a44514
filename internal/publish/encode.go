package publish

import (
	"bytes"
	"encoding/json"
	"errors"
	"fmt"

	"github.com/outbox/outbox/event"
	"github.com/outbox/outbox/internal/publish/validate"
)

// Row is a validated message, ready for the INSERT. Every value is sent as text for the server to
// parse, because all drivers and all pgx execution modes send text in the same way.
type Row struct {
	aggregateType, aggregateID, eventType string
	envelope                              event.Envelope
	hasOwnTrace                           bool    // whether the message has set a traceparent
	hasOwnKey                             bool    // whether Message.AggregateKey was set
	occurredAt                            *string // nil for the database's now()
	lockAggregate                         bool
}

// Payload returns the envelope as JSON.
func (r *Row) Payload() string {
	return string(r.envelope.AppendJSON(make([]byte, 0, len(r.envelope.Data)+256)))
}

// marshal returns data as JSON text that jsonb accepts.
func marshal(data any) (json.RawMessage, error) {
	switch data := data.(type) {
	case json.RawMessage:
		if data == nil {
			data = json.RawMessage("null")
		}
		// Bypass encoding/json, which would copy the text.
		return data, validate.JSON(data)
	case []byte:
		return nil, errors.New("is a []byte, which is ambiguous: use json.RawMessage for JSON text, a string for bytes")
	case event.Envelope, *event.Envelope:
		return nil, errors.New("is an event.Envelope: Publish adds the envelope, so pass only its Data and Version")
	default:
		text, err := encode(data)
		if err != nil {
			return nil, err
		}
		return text, validate.JSONB(text)
	}
}

func encode(data any) (_ json.RawMessage, err error) {
	// The caller's MarshalJSON can panic, for instance on a nil pointer. That must not crash the
	// service.
	defer func() {
		if r := recover(); r != nil {
			err = fmt.Errorf("marshalling it panicked: %v", r)
		}
	}()
	var text bytes.Buffer
	encoder := json.NewEncoder(&text)
	encoder.SetEscapeHTML(false) // URLs stay readable in the table
	if err := encoder.Encode(data); err != nil {
		return nil, err
	}
	return bytes.TrimSuffix(text.Bytes(), []byte("\n")), nil
}
