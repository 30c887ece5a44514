package event

import (
	"crypto/sha256"
	"net/url"

	"github.com/google/uuid"
)

// KeyAttribute is the CloudEvents extension in which sinks send the aggregate's own key.
const KeyAttribute = "aggregatekey"

// aggregateNamespace must match the SQL function events.aggregate_id, and must never change.
var aggregateNamespace = uuid.MustParse("5f247d1b-5306-4155-b234-7b437821234e")

// AggregateID derives an aggregate's UUID from the service's own key, such as "17". If key is a
// UUID in text form, AggregateID returns that UUID.
func AggregateID(aggregateType, key string) uuid.UUID {
	if id, ok := asUUID(key); ok {
		return id
	}
	return hashKey(aggregateType, key)
}

func asUUID(key string) (uuid.UUID, bool) {
	if len(key) != 36 { // uuid.Parse also accepts non-canonical forms.
		return uuid.Nil, false
	}
	id, err := uuid.Parse(key)
	return id, err == nil
}

// hashKey returns a version 8 UUID, as uuid.NewHash would. It avoids allocating for keys of typical
// length, because sinks verify the key of every event.
func hashKey(aggregateType, key string) uuid.UUID {
	name := make([]byte, 0, 128)
	name = append(name, aggregateNamespace[:]...)
	name = append(name, aggregateType...)
	name = append(name, '/')
	name = append(name, key...)
	sum := sha256.Sum256(name)
	id := uuid.UUID(sum[:len(uuid.Nil)])
	id[6] = id[6]&0x0f | 8<<4
	id[8] = id[8]&0x3f | 0x80
	return id
}

// OwnKey verifies a key from an event's metadata, and returns it if [AggregateID] hashes it to id.
// It returns "" if key is a UUID or belongs to another aggregate. The latter happens when a
// publisher copies the metadata of another event.
func OwnKey(aggregateType string, id uuid.UUID, key string) string {
	_, isUUID := asUUID(key)
	if key == "" || isUUID || hashKey(aggregateType, key) != id {
		return ""
	}
	return key
}

// OwnKey is like [Event.AggregateKey], but returns "" if the publisher gave no key or gave a UUID.
func (e *Event) OwnKey() string {
	if e.Metadata.AggregateKey != "" || e.Metadata.Attributes == "" {
		return OwnKey(e.AggregateType, e.AggregateID, e.Metadata.AggregateKey)
	}
	// A received event may have the key only as a CloudEvents attribute, possibly percent-encoded.
	// An inbox stores it that way if it is from an earlier release of Outbox, or if the database's
	// encoding might not support the key's characters.
	received := e.Metadata.Attributes.Get(KeyAttribute)
	if key := OwnKey(e.AggregateType, e.AggregateID, received); key != "" {
		return key
	}
	decoded, _ := url.PathUnescape(received) // empty after an error
	return OwnKey(e.AggregateType, e.AggregateID, decoded)
}

// AggregateKey returns the publisher's own key for the aggregate, such as "17". If the publisher
// gave no key, it returns the aggregate's id as text.
func (e *Event) AggregateKey() string {
	if key := e.OwnKey(); key != "" {
		return key
	}
	return e.AggregateID.String()
}

// Aggregate returns the aggregate in the form that the CLI and the console accept, such as
// "order/17".
func (e *Event) Aggregate() string { return e.AggregateType + "/" + e.AggregateKey() }
