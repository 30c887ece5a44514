package outbox

import (
	"bytes"
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"strings"
	"time"

	"github.com/google/uuid"

	"github.com/outbox/outbox/event"
	"github.com/outbox/outbox/internal/pg/insert"
)

// Message is an event to publish.
type Message struct {
	// AggregateType and AggregateID name what the event is about, such as one order. The events of
	// one aggregate are handled one at a time, in order. The type is required, and has at most
	// 2,048 bytes. The id is required unless there is an AggregateKey.
	AggregateType string
	AggregateID   uuid.UUID
	// AggregateKey is your own key of the aggregate, such as "17" or "cus_9s6XK". The id is made
	// from it, as by [AggregateID]. Handlers and operators see the key.
	AggregateKey string
	// EventType says what happened, such as "PaymentSucceeded". Handlers subscribe to it. Required,
	// at most 2,048 bytes.
	EventType string
	// Data is the content of the event: any value that encoding/json can marshal, or JSON text as a
	// json.RawMessage. nil becomes JSON null. A []byte is rejected, because encoding/json would
	// turn it into a base64 string.
	//
	// PostgreSQL stores it as jsonb. Numbers keep every digit, but white space, the order of names
	// and repeated names are lost.
	//
	// Rejected, because jsonb or the worker could not hold them: \u0000 and halves of surrogate
	// pairs, numbers of more than 131,072 digits before or 16,383 after the decimal point, more
	// than 1,000 levels of nesting, more than 256 MiB.
	Data any
	// Version is the version of the data's schema. Defaults to 1.
	Version int
	// CorrelationID is the workflow or request that the event belongs to. Defaults to that of the
	// context: see [CorrelationID].
	CorrelationID string
	// CausationID is the public id of the event that caused this one. Defaults to that of the
	// context: see [CausationID]. In a handler this is the handled event.
	CausationID string
	// TraceParent is the W3C trace context that the event's deliveries link to. Defaults to that of
	// the span that Publish starts, or of the context.
	TraceParent string
	// OccurredAt is when it happened, in the years 1 to 9999, to the microsecond. Defaults to the
	// start of the transaction, by the database's clock.
	OccurredAt time.Time

	// [Definition.Message] sets one of these.
	definedKey string
	wrongKey   error
}

// ErrInvalidMessage is what errors.Is finds if a message was rejected before anything was sent to
// the database. [InvalidMessageError] has the details.
var ErrInvalidMessage = errors.New("invalid message")

// InvalidMessageError lists everything that is wrong with a message, or with the messages of a
// batch. Nothing was sent to the database, so the transaction can go on.
type InvalidMessageError struct {
	Fields []FieldError
}

// FieldError is one thing that is wrong with a message.
type FieldError struct {
	// Index is the message's position in the batch, from 0. It is -1 outside a batch.
	Index int
	// Field is the name of the column or of the envelope's field, such as event_type or data.
	Field string
	// Err says what is wrong with it.
	Err error
}

func (e *InvalidMessageError) Error() string {
	var text strings.Builder
	text.WriteString(ErrInvalidMessage.Error())
	separator := ": "
	for _, field := range e.Fields {
		text.WriteString(separator + field.Error())
		separator = "; "
	}
	return text.String()
}

// Is makes errors.Is(err, [ErrInvalidMessage]) true.
func (e *InvalidMessageError) Is(target error) bool { return target == ErrInvalidMessage }

// Unwrap returns the errors of the fields.
func (e *InvalidMessageError) Unwrap() []error {
	errs := make([]error, len(e.Fields))
	for i, field := range e.Fields {
		errs[i] = field
	}
	return errs
}

func (e FieldError) Error() string {
	if e.Index < 0 {
		return e.Field + ": " + e.Err.Error()
	}
	return fmt.Sprintf("message %d: %s: %s", e.Index, e.Field, e.Err)
}

func (e FieldError) Unwrap() error { return e.Err }

// row is a message as the INSERT takes it. Every value is text that the server parses: all drivers,
// and all execution modes of pgx, send text alike.
type row struct {
	aggregateType, aggregateID, eventType string
	envelope                              event.Envelope
	traced                                bool    // the message gave the trace context itself
	occurredAt                            *string // nil: the database's now()
}

// payload returns the envelope as JSON.
func (r *row) payload() string {
	return string(r.envelope.AppendJSON(make([]byte, 0, len(r.envelope.Data)+256)))
}

// row validates the message and fills its gaps from the context. A message with problems has no
// row.
func (m Message) row(ctx context.Context, index int) (row, []FieldError) {
	var problems []FieldError
	check := func(field string, err error) {
		if err != nil {
			problems = append(problems, FieldError{Index: index, Field: field, Err: err})
		}
	}
	envelope := event.Envelope{Version: m.Version, Metadata: event.Metadata{
		CorrelationID: m.CorrelationID,
		CausationID:   m.CausationID,
		TraceParent:   m.TraceParent,
	}}
	if envelope.Version == 0 {
		envelope.Version = 1
	}
	if envelope.Metadata.CorrelationID == "" {
		envelope.Metadata.CorrelationID = event.CorrelationID(ctx)
	}
	if envelope.Metadata.CausationID == "" {
		envelope.Metadata.CausationID = event.CausationID(ctx)
	}
	if envelope.Metadata.TraceParent == "" {
		envelope.Metadata.TraceParent = event.TraceParent(ctx)
		envelope.Metadata.TraceState = event.TraceState(ctx)
	}

	check("aggregate_type", insert.CheckType(m.AggregateType))
	aggregateID, key, err := m.aggregate()
	check("aggregate_id", err)
	envelope.Metadata.AggregateKey = key
	check("event_type", insert.CheckType(m.EventType))
	data, err := marshal(m.Data)
	check("data", err)
	envelope.Data = data
	if envelope.Version < 1 {
		check("version", fmt.Errorf("%d is less than 1", envelope.Version))
	}
	check("correlation_id", insert.CheckText(envelope.Metadata.CorrelationID))
	check("causation_id", insert.CheckText(envelope.Metadata.CausationID))
	check("traceparent", insert.CheckText(envelope.Metadata.TraceParent))
	occurredAt, err := insert.Timestamp(m.OccurredAt)
	check("occurred_at", err)
	if problems != nil {
		return row{}, problems
	}
	return row{
		aggregateType: m.AggregateType,
		aggregateID:   aggregateID.String(),
		eventType:     m.EventType,
		envelope:      envelope,
		traced:        m.TraceParent != "",
		occurredAt:    occurredAt,
	}, nil
}

// marshal returns data as JSON text that jsonb accepts.
func marshal(data any) (json.RawMessage, error) {
	switch data := data.(type) {
	case json.RawMessage:
		if data == nil {
			data = json.RawMessage("null")
		}
		// Not by encoding/json, which would copy it.
		return data, insert.CheckJSON(data)
	case []byte:
		return nil, errors.New("is a []byte, which is ambiguous: use json.RawMessage for JSON text, a string for bytes")
	case event.Envelope, *event.Envelope:
		return nil, errors.New("is an event.Envelope: Publish makes the envelope, so give its Data and Version")
	default:
		text, err := encode(data)
		if err != nil {
			return nil, err
		}
		return text, insert.CheckJSONB(text)
	}
}

func encode(data any) (_ json.RawMessage, err error) {
	// MarshalJSON of the caller can panic, for instance on a nil pointer. That must not end the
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
