package inbox

import (
	"context"
	"encoding/json"
	"maps"
	"slices"

	"github.com/google/uuid"

	"github.com/outbox/outbox/event"
	"github.com/outbox/outbox/internal/publish"
	"github.com/outbox/outbox/sink/cloudevent"
)

// senderAggregateKey returns the attribute aggregatekey if the aggregate id was derived from it,
// and "" otherwise.
func senderAggregateKey(e *cloudevent.Event, aggregateType string, id uuid.UUID) string {
	var key string
	if err := json.Unmarshal(e.Attributes[event.KeyAttribute], &key); err != nil {
		return ""
	}
	return event.OwnKey(aggregateType, id, key)
}

// withEncodedKey returns a variant of the payload in which the aggregate key appears only as a
// percent-encoded attribute. A database of any encoding can store that variant, and
// [event.Event.OwnKey] decodes it.
func withEncodedKey(e cloudevent.Event, envelope event.Envelope, aggregateID string) (string, error) {
	e.Attributes = maps.Clone(e.Attributes)
	e.Attributes[event.KeyAttribute] = quote(cloudevent.HeaderValue(envelope.Metadata.AggregateKey))
	attributes, err := otherAttributes(&e, aggregateID)
	envelope.Metadata.Attributes = attributes
	envelope.Metadata.AggregateKey = ""
	return string(envelope.AppendJSON(nil)), err
}

// mustEncodeKeys reports whether a row has an aggregate key that the database's encoding may be
// unable to represent. It queries the server only if a key is not ASCII.
func mustEncodeKeys(ctx context.Context, query publish.Query, rows []*row) (bool, error) {
	if !slices.ContainsFunc(rows, func(r *row) bool { return r.payloadWithEncodedKey != "" }) {
		return false, nil
	}
	var must bool
	err := query(ctx, "SELECT current_setting('server_encoding') <> 'UTF8'").Scan(&must)
	return must, err
}
