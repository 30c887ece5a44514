package outbox

import (
	"context"
	"errors"
	"fmt"
	"reflect"
	"strings"
	"time"

	"github.com/google/uuid"

	"github.com/outbox/outbox/event"
	"github.com/outbox/outbox/internal/publish"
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
	//
	// Sinks deliver the event without its key if the key contains a control character or a Unicode
	// noncharacter, or is longer than 1,024 bytes when percent-encoded. Lists of events show the
	// UUID instead if the key is longer than 2,048 characters, or the payload is larger than 1 MiB.
	AggregateKey string
	// EventType says what happened, such as "PaymentSucceeded". Handlers subscribe to it. Required,
	// at most 2,048 bytes.
	EventType string
	// Data is the content of the event: any value that encoding/json can marshal, or JSON text as a
	// json.RawMessage. nil becomes JSON null. A []byte is rejected, because it could be either JSON
	// or binary data. Put binary data into a []byte field of a struct, which is stored as base64.
	//
	// Text that is not valid UTF-8 is rejected, because encoding/json would replace bytes by
	// U+FFFD. A real U+FFFD is stored. Outbox cannot tell the two apart if a MarshalJSON method or
	// a [Codec] computes the text, or reads it from a struct that has a lock.
	//
	// A marshaler with a pointer receiver is called even where json.Marshal would skip it. What
	// your own MarshalJSON method or a [Codec] writes is stored as it is, so there pass
	// json.Marshal a pointer.
	//
	// Publishing rejects data with a part that encoding/json would not store. That is a struct with
	// only unexported fields, or an unexported field with a json tag, unless they are empty. It is
	// also a field beside an embedded type with a marshaler, such as time.Time, and an opaque
	// protobuf message (see [Definition.WithCodec]). Tag a field json:"-" if it need not be stored.
	// An unexported field without a tag is skipped, because it can be a lock or a cache.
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
	// [Message.WithAttribute], which describes their limits. The event also gets the attributes of
	// the context: see [WithAttribute].
	Attributes Attributes `json:",omitempty"`
	// LockAggregate makes transactions that publish for the same aggregate take turns from the
	// publish on, so that each event keeps the id that [Publish] returned. The order of events does
	// not need it. It works only if all publishers of the aggregate set it, or pass
	// lock_aggregate => true in SQL. [Schedule] takes no lock. Defaults to false.
	//
	// It takes an advisory lock until the transaction ends. Transactions that take these locks and
	// their row locks in different orders can deadlock. Separate calls lock in the order in which
	// you make them, whereas [PublishBatch] uses a fixed order. Each aggregate takes a slot of
	// PostgreSQL's lock table, which has about 6,400 by default, so leave it off in a bulk import.
	//
	// In pg_locks, these locks have the classid 1634166642. Their second key is
	// hashtext(aggregate_type || '/' || aggregate_id), with the aggregate's UUID. That hash has 32
	// bits, so in rare cases two aggregates share a lock. lock_timeout limits the wait.
	LockAggregate bool `json:",omitempty"`

	// These fields are set by [Definition.Message].
	definedKey publish.DefinedKey
	encoder    publish.Encoder
}

// Attributes are the named values that an event carries beside its data, such as a tenant. They
// come from the publisher (see [Message.WithAttribute]) or from a received CloudEvent. A handler
// reads them with e.Metadata.Attributes.Get("tenant").
type Attributes = event.Attributes

// WithAttribute returns a copy of m with an attribute, such as a tenant or an actor. Sinks send it
// as a CloudEvents extension. It replaces the context's attribute of that name, and an empty value
// removes that attribute.
//
// Names and values are restricted, so that every sink can send them unchanged. Publishing returns
// an [InvalidMessageError] if an attribute breaks a rule. The manual lists the rules, the limits
// and the reserved names:
// https://github.com/outbox/outbox/blob/main/docs/publishing.md#names-and-values
func (m Message) WithAttribute(name, value string) Message {
	m.Attributes = m.Attributes.With(name, value)
	return m
}

// Key is the constraint for a service's own aggregate keys: strings and integers.
type Key interface {
	~string | ~int | ~int16 | ~int32 | ~int64 | ~uint | ~uint16 | ~uint32 | ~uint64
}

// AggregateID derives an aggregate's UUID from a key such as 42 or "cus_9s6XK". The result is the
// same in every service, and in SQL: events.aggregate_id('customer', 42). If key is a UUID in text
// form, AggregateID returns that UUID. A UUID in braces or without dashes is treated as a key, and
// is hashed.
//
// The id is a hash. To let handlers and operators see the key, publish with [Message.AggregateKey].
func AggregateID[K Key](aggregateType string, key K) uuid.UUID {
	return event.AggregateID(aggregateType, publish.KeyText(reflect.ValueOf(key)))
}

// inContext returns m in the form that package publish takes, with the attributes of ctx.
func (m Message) inContext(ctx context.Context) publish.Message {
	return publish.Message{
		AggregateType: m.AggregateType,
		AggregateID:   m.AggregateID,
		AggregateKey:  m.AggregateKey,
		DefinedKey:    m.definedKey,
		EventType:     m.EventType,
		Data:          m.Data,
		Encoder:       m.encoder,
		Version:       m.Version,
		Metadata: Metadata{
			CorrelationID: m.CorrelationID,
			CausationID:   m.CausationID,
			TraceParent:   m.TraceParent,
			Attributes:    m.Attributes,
		},
		OccurredAt:        m.OccurredAt,
		LockAggregate:     m.LockAggregate,
		ContextAttributes: AttributesFromContext(ctx),
	}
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

// invalid returns the error of a message that is not part of a batch.
func invalid(problems publish.Problems) error {
	return &InvalidMessageError{Fields: fieldErrors(-1, problems)}
}

func fieldErrors(index int, problems publish.Problems) (fields []FieldError) {
	for _, p := range problems {
		fields = append(fields, FieldError{Index: index, Field: p.Field, Err: p.Err})
	}
	return fields
}
