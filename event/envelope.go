package event

import (
	"encoding/json"
	"errors"
	"strconv"

	"github.com/outbox/outbox/internal/lib/jsonscan"
)

// Envelope is the standard structure of the JSON in the column payload of events.outbox.
type Envelope struct {
	Version  int             `json:"version"`
	Data     json.RawMessage `json:"data"`
	Metadata Metadata        `json:"metadata,omitzero"`
}

// Metadata is the optional part of the envelope that links events. Fields that this package does
// not know stay in the payload.
type Metadata struct {
	// CausationID is the public id of the event that caused this one.
	CausationID string `json:"causation_id,omitempty"`
	// CorrelationID is the workflow or request that this event belongs to.
	CorrelationID string `json:"correlation_id,omitempty"`
	// Publisher names the service that published the event.
	Publisher string `json:"publisher,omitempty"`
	// Source is where the event was received from, such as another service's outbox. It is empty if
	// the event was published here.
	Source string `json:"source,omitempty"`
	// TraceParent is the W3C trace context of the publisher.
	TraceParent string `json:"traceparent,omitempty"`
	// TraceState is the W3C tracestate that belongs to TraceParent.
	TraceState string `json:"tracestate,omitempty"`
	// Attributes holds the publisher's own attributes, such as a tenant. For a received CloudEvent,
	// it holds all attributes that map to no other field: datacontenttype, dataschema, extensions,
	// and the subject unless it is the aggregate's id.
	Attributes Attributes `json:"cloudevent,omitempty"`
	// Binary is true if the event was received with binary data. The data is then a base64 string,
	// which encoding/json decodes into a []byte.
	Binary bool `json:"data_base64,omitempty"`
	// AggregateKey is the key that the aggregate's id was derived from, as the publisher stored it.
	// Prefer [Event.AggregateKey], which verifies the key against the id.
	AggregateKey string `json:"aggregate_key,omitempty"`
	// Renumbered has the id that the public id is derived from, if that is not the event's own.
	Renumbered Renumbering `json:"renumbered,omitzero"`
}

// ErrNotEnvelope is returned by [ParseEnvelope] if the payload has a different structure.
var ErrNotEnvelope = errors.New("payload is not an envelope (an object with an integer version ≥ 1 and data)")

// ParseEnvelope parses payload, which must be valid JSON, as a jsonb column always is.
//
// The result's Data is a subslice of payload, so numbers keep every digit. Keys are case-sensitive:
// {"Version": 1, "Data": …} is not an envelope. Metadata values of the wrong type are ignored.
func ParseEnvelope(payload []byte) (Envelope, error) {
	var e Envelope
	for name, value := range jsonscan.Members(payload) {
		switch string(name) {
		case `"version"`:
			e.Version = parseVersion(value)
		case `"data"`:
			e.Data = value
		case `"metadata"`:
			e.Metadata = parseMetadata(value)
		}
	}
	if e.Version < 1 || e.Data == nil {
		return Envelope{}, ErrNotEnvelope
	}
	return e, nil
}

// parseVersion returns 0 unless value is an integer literal. It rejects 1.5, 1e2, "1" and null.
func parseVersion(value []byte) int {
	version, err := strconv.Atoi(string(value))
	if err != nil { // On overflow, Atoi returns the nearest int instead of 0.
		return 0
	}
	return version
}

func parseMetadata(object []byte) Metadata {
	var m Metadata
	for name, value := range jsonscan.Members(object) {
		switch string(name) {
		case `"aggregate_key"`:
			m.AggregateKey = jsonscan.Unquote(value)
		case `"causation_id"`:
			m.CausationID = jsonscan.Unquote(value)
		case `"correlation_id"`:
			m.CorrelationID = jsonscan.Unquote(value)
		case `"publisher"`:
			m.Publisher = jsonscan.Unquote(value)
		case `"source"`:
			m.Source = jsonscan.Unquote(value)
		case `"traceparent"`:
			m.TraceParent = jsonscan.Unquote(value)
		case `"tracestate"`:
			m.TraceState = jsonscan.Unquote(value)
		case `"cloudevent"`:
			m.Attributes = parseAttributes(value)
		case `"data_base64"`:
			m.Binary = string(value) == "true"
		case `"renumbered"`:
			m.Renumbered = ParseRenumbering(value)
		}
	}
	return m
}

// AppendJSON appends the envelope as JSON to dst. Data and Metadata.Attributes must be valid JSON.
// Data is appended verbatim, whereas encoding/json would scan and copy it again.
func (e Envelope) AppendJSON(dst []byte) []byte {
	dst = append(dst, `{"version":`...)
	dst = strconv.AppendInt(dst, int64(e.Version), 10)
	dst = append(dst, `,"data":`...)
	dst = append(dst, e.Data...)
	if e.Metadata != (Metadata{}) {
		// Strings and valid JSON always marshal.
		metadata, _ := json.Marshal(e.Metadata)
		dst = append(dst, `,"metadata":`...)
		dst = append(dst, metadata...)
	}
	return append(dst, '}')
}
