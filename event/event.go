package event

import (
	"crypto/sha1"
	"encoding/json"
	"strconv"
	"time"

	"github.com/google/uuid"
)

// Event is one row of events.outbox as a handler sees it.
type Event struct {
	// ID is events.outbox.id, which commands and logs show. It is unique only within one database,
	// so deduplicate by PublicID.
	ID int64
	// PublicID identifies the event globally and permanently. See the function [PublicID].
	PublicID uuid.UUID
	// AggregateType and AggregateID identify the entity that the event is about, such as one order.
	// The events of one aggregate are delivered in order.
	AggregateType string
	AggregateID   uuid.UUID
	// Type is the event type, such as "PaymentSucceeded".
	Type string
	// OccurredAt is the start of the publishing transaction, by the database's clock, unless the
	// publisher gave another time. It is in UTC.
	OccurredAt time.Time
	// Version is the version of the data's schema. It is 0 if the payload is not an envelope.
	Version int
	// Data is the envelope's data, byte for byte as the database returns it. If the payload is not
	// an envelope, it is the whole payload.
	Data json.RawMessage
	// Metadata links the event to its cause, its workflow and its trace.
	Metadata Metadata
	// Attempt is 1 for the first delivery, and increases with each failed attempt that counts
	// towards the limit. A retry after outbox.RetryAfter, for example, repeats the number. A dead
	// letter counts as at least ten attempts, so an operator's retry has 11 or more.
	Attempt int
}

// PublicID returns the public id of an event: the UUIDv5 of "id:µs" in the outbox's namespace,
// where µs is occurred_at in microseconds since 1970. The id alone is not enough: every database
// has a row 1, and a promoted standby can reuse ids. For an event that took a new id at its commit,
// pass the result of [Renumbering.FirstID].
//
// The namespace is a random UUID that is generated with the schema (events.outbox_meta.namespace).
func PublicID(namespace uuid.UUID, id int64, occurredAt time.Time) uuid.UUID {
	name := make([]byte, 0, len(namespace)+41) // A constant capacity keeps name on the stack.
	name = append(name, namespace[:]...)
	name = strconv.AppendInt(name, id, 10)
	name = append(name, ':')
	name = strconv.AppendInt(name, occurredAt.UnixMicro(), 10)
	// This equals uuid.NewSHA1 (RFC 9562, section 5.5), without its four allocations.
	sum := sha1.Sum(name)
	id5 := uuid.UUID(sum[:len(namespace)])
	id5[6] = id5[6]&0x0f | 5<<4
	id5[8] = id5[8]&0x3f | 0x80
	return id5
}
