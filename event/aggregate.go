package event

import (
	"crypto/sha256"
	"net/url"

	"github.com/google/uuid"
)

// KeyAttribute is the CloudEvents extension in which sinks send the aggregate's own key.
const KeyAttribute = "aggregatekey"

// aggregateNamespace is in events.aggregate_id too, and never changes.
var aggregateNamespace = uuid.MustParse("5f247d1b-5306-4155-b234-7b437821234e")

// AggregateID returns the id of an aggregate by its own key. A key that is a UUID stays that UUID.
func AggregateID(aggregateType, key string) uuid.UUID {
	if id, ok := asUUID(key); ok {
		return id
	}
	return hashKey(aggregateType, key)
}

func asUUID(key string) (uuid.UUID, bool) {
	if len(key) != 36 { // uuid.Parse takes other forms too
		return uuid.Nil, false
	}
	id, err := uuid.Parse(key)
	return id, err == nil
}

// hashKey returns a UUID of version 8, as uuid.NewHash does. It does not allocate for a usual key,
// because sinks check the key of every event.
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

// OwnKey returns key if [AggregateID] hashes it to id. It returns "" for a key that is a UUID, and
// for the key of another aggregate, which a publisher may have copied with other metadata.
func OwnKey(aggregateType string, id uuid.UUID, key string) string {
	_, isUUID := asUUID(key)
	if key == "" || isUUID || hashKey(aggregateType, key) != id {
		return ""
	}
	return key
}

// OwnKey is [Event.AggregateKey], but returns "" if the publisher gave no key, or a UUID.
func (e *Event) OwnKey() string {
	if e.Metadata.AggregateKey != "" || e.Metadata.Attributes == "" {
		return OwnKey(e.AggregateType, e.AggregateID, e.Metadata.AggregateKey)
	}
	// An inbox of an earlier release keeps the key only as an attribute. So does an inbox whose
	// database may lack the key's characters. The attribute can be percent-encoded.
	received := e.Metadata.Attributes.Get(KeyAttribute)
	if key := OwnKey(e.AggregateType, e.AggregateID, received); key != "" {
		return key
	}
	decoded, _ := url.PathUnescape(received) // empty after an error
	return OwnKey(e.AggregateType, e.AggregateID, decoded)
}

// AggregateKey returns the publisher's own key of the aggregate, such as "17". If the publisher
// gave none, it returns the aggregate's id as text.
func (e *Event) AggregateKey() string {
	if key := e.OwnKey(); key != "" {
		return key
	}
	return e.AggregateID.String()
}

// Aggregate returns the aggregate as commands and the console take it, such as "order/17".
func (e *Event) Aggregate() string { return e.AggregateType + "/" + e.AggregateKey() }
