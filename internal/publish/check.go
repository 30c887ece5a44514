// Package publish writes events in a caller's transaction. [Check] validates a message and encodes
// it as a [Row], and then a [Writer] or [Queue] sends that row. Nothing is sent for an invalid
// message, so its transaction stays usable.
package publish

import (
	"context"
	"fmt"
	"time"

	"github.com/google/uuid"

	"github.com/outbox/outbox/event"
	"github.com/outbox/outbox/internal/publish/validate"
)

// Message has the fields of outbox.Message, which documents them.
type Message struct {
	AggregateType string
	AggregateID   uuid.UUID
	AggregateKey  string
	DefinedKey    DefinedKey
	EventType     string
	Data          any
	Encoder       Encoder // nil for encoding/json
	Version       int
	// Metadata has the message's own correlation id, causation id, traceparent and attributes.
	Metadata      event.Metadata
	OccurredAt    time.Time
	LockAggregate bool
	// ContextAttributes are added to the message's own.
	ContextAttributes event.Attributes
}

// Problem is the validation error of one field.
type Problem struct {
	Field string
	Err   error
}

// Problems lists all that is wrong with a message. It is nil for a valid one.
type Problems []Problem

func (p *Problems) add(field string, err error) {
	if err != nil {
		*p = append(*p, Problem{field, err})
	}
}

// Check validates m and fills unset metadata from ctx. For an invalid message it returns the zero
// Row and the problems.
func Check(ctx context.Context, m Message) (Row, Problems) {
	envelope := event.Envelope{Version: m.Version, Metadata: m.Metadata}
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

	var problems Problems
	problems.add("aggregate_type", validate.Type(m.AggregateType))
	aggregateID, key, err := m.aggregate()
	problems.add("aggregate_id", err)
	envelope.Metadata.AggregateKey = key
	problems.add("event_type", validate.Type(m.EventType))
	data, err := m.marshal()
	problems.add("data", err)
	envelope.Data = data
	if envelope.Version < 1 {
		problems.add("version", fmt.Errorf("%d is less than 1", envelope.Version))
	}
	problems.add("correlation_id", validate.Text(envelope.Metadata.CorrelationID))
	problems.add("causation_id", validate.Text(envelope.Metadata.CausationID))
	problems.add("traceparent", validate.Text(envelope.Metadata.TraceParent))
	problems.add("tracestate", validate.Text(envelope.Metadata.TraceState))
	envelope.Metadata.Attributes, err = validate.Attributes(m.ContextAttributes, m.Metadata.Attributes)
	problems.add("attributes", err)
	occurredAt, err := validate.Timestamp(m.OccurredAt)
	problems.add("occurred_at", err)
	if problems != nil {
		return Row{}, problems
	}

	return Row{
		aggregateType: m.AggregateType,
		aggregateID:   aggregateID.String(),
		eventType:     m.EventType,
		envelope:      envelope,
		hasOwnTrace:   m.Metadata.TraceParent != "",
		occurredAt:    occurredAt,
		lockAggregate: m.LockAggregate,
	}, nil
}
