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
	"github.com/outbox/outbox/internal/publish/validate"
)

// Message is an event to publish.
type Message struct {
	// AggregateType and AggregateID identify the entity that the event is about, such as one order.
	// The events of one aggregate are handled one at a time, in order. AggregateType is required,
	// and has at most 2,048 bytes. AggregateID is required unless AggregateKey is set.
	AggregateType string
	AggregateID   uuid.UUID
	// AggregateKey is your own key for the aggregate, such as "17" or "cus_9s6XK". The id is
	// derived from it with [AggregateID]. Handlers and operators see the key.
	AggregateKey string
	// EventType says what happened, such as "PaymentSucceeded". Handlers subscribe to it. Required,
	// at most 2,048 bytes.
	EventType string
	// Data is the content of the event: any value that encoding/json can marshal, or JSON text as a
	// json.RawMessage. nil becomes JSON null. A []byte is rejected, because encoding/json would
	// turn it into a base64 string.
	//
	// PostgreSQL stores the data as jsonb. Numbers keep every digit, but white space, key order and
	// duplicate keys are lost.
	//
	// Data that jsonb or the worker cannot hold is rejected: \u0000, unpaired surrogates, numbers
	// with more than 131,072 digits before or 16,383 after the decimal point, more than 1,000
	// levels of nesting, and more than 256 MiB.
	Data any
	// Version is the version of the data's schema. Defaults to 1.
	Version int
	// CorrelationID identifies the workflow or request that the event belongs to. Defaults to the
	// context's [CorrelationID].
	CorrelationID string
	// CausationID is the public id of the event that caused this one. Defaults to the context's
	// [CausationID], which in a handler identifies the event being handled.
	CausationID string
	// TraceParent is the W3C trace context that the event's deliveries link to. Defaults to the
	// span that Publish starts or, without a tracer provider, to the trace context in ctx.
	TraceParent string
	// OccurredAt is when the event happened. It must be in the years 1 to 9999, and is stored with
	// microsecond precision. Defaults to the start of the transaction, by the database's clock.
	OccurredAt time.Time
	// Attributes are your own named values, such as a tenant. Set them with
	// [Message.WithAttribute], which describes their limits. They are added to the context's.
	Attributes Attributes `json:",omitempty"`
	// LockAggregate makes the publish wait for other transactions that have locked the aggregate in
	// this way, so that its events are delivered in commit order. It takes an advisory lock until
	// the transaction ends, and needs no round trip of its own. [Schedule] takes no lock.
	//
	// Each locked aggregate occupies a slot in PostgreSQL's lock table, and transactions that take
	// locks in different orders can fail with a deadlock. Defaults to false.
	LockAggregate bool `json:",omitempty"`

	// definedKey is the string or integer key that was passed to [Definition.Message], as text.
	definedKey string
	// keyErr is set if the key had an unsupported type. Publishing the message reports it.
	keyErr error
}

// ErrInvalidMessage matches, with errors.Is, the error of a message that was rejected before
// anything was sent to the database. [InvalidMessageError] has the details.
var ErrInvalidMessage = errors.New("invalid message")

// InvalidMessageError lists all validation errors of a message, or of the messages in a batch.
// Nothing was sent to the database, so the transaction is still usable.
type InvalidMessageError struct {
	Fields []FieldError
}

// FieldError is the validation error of one field of a message.
type FieldError struct {
	// Index is the message's position in the batch, from 0. It is -1 outside a batch.
	Index int
	// Field is the name of the column or of the envelope's field, such as event_type or data.
	Field string
	// Err describes the problem.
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

// row is a validated message, ready for the INSERT. Every value is sent as text for the server to
// parse, because all drivers and all pgx execution modes send text in the same way.
type row struct {
	aggregateType, aggregateID, eventType string
	envelope                              event.Envelope
	hasOwnTrace                           bool    // whether Message.TraceParent was set
	occurredAt                            *string // nil for the database's now()
	lockAggregate                         bool
}

// payload returns the envelope as JSON.
func (r *row) payload() string {
	return string(r.envelope.AppendJSON(make([]byte, 0, len(r.envelope.Data)+256)))
}

// toRow validates the message and fills unset metadata from ctx. For an invalid message it returns
// the zero row and the problems. index is the message's position in its batch, or -1.
func (m Message) toRow(ctx context.Context, index int) (row, []FieldError) {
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

	check("aggregate_type", validate.Type(m.AggregateType))
	aggregateID, key, err := m.aggregate()
	check("aggregate_id", err)
	envelope.Metadata.AggregateKey = key
	check("event_type", validate.Type(m.EventType))
	data, err := marshal(m.Data)
	check("data", err)
	envelope.Data = data
	if envelope.Version < 1 {
		check("version", fmt.Errorf("%d is less than 1", envelope.Version))
	}
	check("correlation_id", validate.Text(envelope.Metadata.CorrelationID))
	check("causation_id", validate.Text(envelope.Metadata.CausationID))
	check("traceparent", validate.Text(envelope.Metadata.TraceParent))
	envelope.Metadata.Attributes, err = mergeAttributes(AttributesFromContext(ctx), m.Attributes)
	check("attributes", err)
	occurredAt, err := validate.Timestamp(m.OccurredAt)
	check("occurred_at", err)
	if problems != nil {
		return row{}, problems
	}

	return row{
		aggregateType: m.AggregateType,
		aggregateID:   aggregateID.String(),
		eventType:     m.EventType,
		envelope:      envelope,
		hasOwnTrace:   m.TraceParent != "",
		occurredAt:    occurredAt,
		lockAggregate: m.LockAggregate,
	}, nil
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
