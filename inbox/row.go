package inbox

import (
	"cmp"
	"encoding/json"
	"errors"
	"fmt"

	"github.com/outbox/outbox"
	"github.com/outbox/outbox/event"
	"github.com/outbox/outbox/internal/pg/insert"
	"github.com/outbox/outbox/sink/cloudevent"
)

// maxKeyBytes is the most that source and id can have together: they are the key of
// events.outbox_received (PostgreSQL manual, "B-Tree Indexes").
const maxKeyBytes = 2048

// key is that of events.outbox_received. A fingerprint has the empty source, which no event has.
type key struct{ source, id string }

// row is an event as receiveSQL takes it.
type row struct {
	key
	aggregateType, aggregateID, eventType, payload string
	occurredAt                                     *string  // nil: the database's now()
	fingerprints                                   []string // of its request: see verify
	payloadWithEncodedKey                          string   // empty unless the sender's key is not ASCII
}

// newRow returns the row of an event, or everything that keeps it from being stored. index is its
// place among several, or -1.
func newRow(e *cloudevent.Event, index int) (*row, []outbox.FieldError) {
	var problems []outbox.FieldError
	check := func(field string, err error) {
		if err != nil {
			problems = append(problems, outbox.FieldError{Index: index, Field: field, Err: err})
		}
	}
	r := &row{key: key{e.Source, e.ID}, aggregateType: e.AggregateType, eventType: e.Type}
	if r.aggregateType == "" {
		r.aggregateType = e.Source
	}
	id := outbox.AggregateID(r.aggregateType, cmp.Or(e.Subject, e.ID))
	r.aggregateID = id.String()
	envelope := event.Envelope{Version: e.Version, Data: e.Data, Metadata: event.Metadata{
		Source: e.Source, CausationID: e.ID, CorrelationID: e.CorrelationID, TraceParent: e.TraceParent, TraceState: e.TraceState, Binary: e.Binary,
	}}
	sent := sentKey(e, r.aggregateType, id)
	envelope.Metadata.AggregateKey = cmp.Or(sent, event.OwnKey(r.aggregateType, id, e.Subject))
	if envelope.Version == 0 {
		envelope.Version = 1
	}
	if envelope.Data == nil {
		envelope.Data = json.RawMessage("null")
	}

	check("source", checkKey(e.Source))
	check("id", checkKey(e.ID))
	if n := len(e.Source) + len(e.ID); n > maxKeyBytes {
		check("id", fmt.Errorf("has %d bytes together with the source, more than %d", n, maxKeyBytes))
	}
	if e.AggregateType != "" {
		check("aggregate_type", insert.CheckType(e.AggregateType))
	}
	check("event_type", insert.CheckType(e.Type))
	check("data", insert.CheckExactJSON(envelope.Data))
	if envelope.Version < 1 {
		check("version", fmt.Errorf("%d is less than 1", envelope.Version))
	}
	check("correlation_id", insert.CheckText(e.CorrelationID))
	check("traceparent", insert.CheckText(e.TraceParent))
	check("tracestate", insert.CheckText(e.TraceState))
	check("subject", insert.CheckText(e.Subject))
	check("causation_id", insert.CheckText(e.CausationID))
	var err error
	if problems == nil {
		envelope.Metadata.Attributes, err = otherAttributes(e, r.aggregateID)
		check("attributes", err)
	}
	if problems == nil && insert.Multibyte(sent) {
		r.payloadWithEncodedKey, err = withEncodedKey(*e, envelope, r.aggregateID)
		check("attributes", err)
	}
	r.occurredAt, err = insert.Timestamp(e.Time)
	check("occurred_at", err)
	if problems != nil {
		return nil, problems
	}
	r.payload = string(envelope.AppendJSON(make([]byte, 0, len(envelope.Data)+512)))
	return r, nil
}

// otherAttributes returns the attributes that no column and no other field of the envelope holds.
func otherAttributes(e *cloudevent.Event, aggregateID string) (event.Attributes, error) {
	object := make([]byte, 0, 64)
	add := func(name string, value []byte) {
		object = append(append(object, ','), quote(name)...)
		object = append(append(object, ':'), value...)
	}
	for name, value := range e.Attributes {
		if err := errors.Join(insert.CheckText(name), insert.CheckExactJSON(value)); err != nil {
			return "", fmt.Errorf("%.100q: %w", name, err)
		}
		add(name, value)
	}
	if e.Subject != "" && e.Subject != aggregateID {
		add("subject", quote(e.Subject))
	}
	if e.CausationID != "" {
		add("causationid", quote(e.CausationID))
	}
	if len(object) == 0 {
		return "", nil
	}
	object[0] = '{'
	object = append(object, '}')
	return event.Attributes(object), insert.CheckJSONB(object) // their size together
}

func quote(text string) []byte {
	quoted, _ := json.Marshal(text) // a string always marshals
	return quoted
}

func checkKey(s string) error {
	if s == "" {
		return errors.New("is empty")
	}
	return insert.CheckText(s)
}
