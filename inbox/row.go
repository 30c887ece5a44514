package inbox

import (
	"cmp"
	"encoding/json"
	"errors"
	"fmt"

	"github.com/outbox/outbox"
	"github.com/outbox/outbox/event"
	"github.com/outbox/outbox/internal/lib/sanitise"
	"github.com/outbox/outbox/internal/publish"
	"github.com/outbox/outbox/internal/publish/validate"
	"github.com/outbox/outbox/sink/cloudevent"
)

// maxKeyBytes limits the combined length of source and id, which must fit into an index entry of
// events.outbox_received (PostgreSQL manual, "B-Tree Indexes").
const maxKeyBytes = 2048

// key is the deduplication key in events.outbox_received. A request's fingerprint is stored with an
// empty source, which no event can have.
type key struct{ source, id string }

// row is a validated event, converted to the parameters of receiveSQL.
type row struct {
	key
	aggregateType, aggregateID, eventType, payload string

	// occurredAt is nil if the event has no time. The database then uses now().
	occurredAt *string
	// fingerprints identify the signed request that carried the event. See verify.
	fingerprints []string
	// payloadWithEncodedKey replaces payload in a database whose encoding is not UTF8. It is set
	// only if the sender's aggregate key is not ASCII.
	payloadWithEncodedKey string
}

// newRow converts e to a row, or returns every problem that prevents storing it. index goes into
// the errors: it is the event's position in a batch, or -1.
func newRow(e *cloudevent.Event, index int) (*row, []outbox.FieldError) {
	var problems []outbox.FieldError
	check := func(field string, err error) {
		if err != nil {
			problems = append(problems, outbox.FieldError{Index: index, Field: field, Err: err})
		}
	}

	r := &row{key: key{e.Source, e.ID}, aggregateType: cmp.Or(e.AggregateType, e.Source), eventType: e.Type}
	id := outbox.AggregateID(r.aggregateType, cmp.Or(e.Subject, e.ID))
	r.aggregateID = id.String()
	envelope := event.Envelope{
		Version: cmp.Or(e.Version, 1),
		Data:    e.Data,
		Metadata: event.Metadata{
			Source:        e.Source,
			CausationID:   e.ID,
			CorrelationID: e.CorrelationID,
			TraceParent:   e.TraceParent,
			TraceState:    e.TraceState,
			Binary:        e.Binary,
		},
	}
	senderKey := senderAggregateKey(e, r.aggregateType, id)
	envelope.Metadata.AggregateKey = cmp.Or(senderKey, event.OwnKey(r.aggregateType, id, e.Subject))
	if envelope.Data == nil {
		envelope.Data = json.RawMessage("null")
	}

	check("source", checkKey(e.Source))
	check("id", checkKey(e.ID))
	if n := len(e.Source) + len(e.ID); n > maxKeyBytes {
		check("id", fmt.Errorf("has %d bytes together with the source, more than %d", n, maxKeyBytes))
	}
	if e.AggregateType != "" {
		check("aggregate_type", validate.Type(e.AggregateType))
	}
	check("event_type", validate.Type(e.Type))
	check("data", validate.ExactJSON(envelope.Data))
	if envelope.Version < 1 {
		check("version", fmt.Errorf("%d is less than 1", envelope.Version))
	}
	check("correlation_id", validate.Text(e.CorrelationID))
	check("traceparent", validate.Text(e.TraceParent))
	check("tracestate", validate.Text(e.TraceState))
	check("subject", validate.Text(e.Subject))
	check("causation_id", validate.Text(e.CausationID))

	var err error
	if problems == nil {
		envelope.Metadata.Attributes, err = otherAttributes(e, r.aggregateID)
		check("attributes", err)
	}
	if problems == nil && publish.Multibyte(senderKey) {
		r.payloadWithEncodedKey, err = withEncodedKey(*e, envelope, r.aggregateID)
		check("attributes", err)
	}
	r.occurredAt, err = validate.Timestamp(e.Time)
	check("occurred_at", err)
	if problems != nil {
		return nil, problems
	}

	r.payload = string(envelope.AppendJSON(make([]byte, 0, len(envelope.Data)+512)))
	return r, nil
}

// otherAttributes returns a JSON object of the attributes that have no column or envelope field of
// their own.
func otherAttributes(e *cloudevent.Event, aggregateID string) (event.Attributes, error) {
	object := make([]byte, 0, 64)
	add := func(name string, value []byte) {
		object = append(append(object, ','), quote(name)...)
		object = append(append(object, ':'), value...)
	}
	for name, value := range e.Attributes {
		if err := errors.Join(validate.Text(name), validate.ExactJSON(value)); err != nil {
			return "", fmt.Errorf("%q: %w", sanitise.FieldName(name), err)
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
	object[0] = '{' // replaces the leading comma
	object = append(object, '}')
	return event.Attributes(object), validate.JSONB(object) // checks the total size
}

func quote(text string) []byte {
	quoted, _ := json.Marshal(text) // a string always marshals
	return quoted
}

func checkKey(s string) error {
	if s == "" {
		return errors.New("is empty")
	}
	return validate.Text(s)
}
