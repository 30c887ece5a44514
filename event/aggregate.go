package event

import (
	"cmp"
	"crypto/sha256"
	"strings"

	"github.com/google/uuid"
)

// aggregateNamespace is in events.aggregate_id too, and never changes.
var aggregateNamespace = uuid.MustParse("5f247d1b-5306-4155-b234-7b437821234e")

// AggregateID returns the id of an aggregate by its own key. A key that is a UUID stays that UUID.
func AggregateID(aggregateType, key string) uuid.UUID {
	if len(key) == 36 { // uuid.Parse takes other forms too
		if id, err := uuid.Parse(key); err == nil {
			return id
		}
	}
	return uuid.NewHash(sha256.New(), aggregateNamespace, []byte(aggregateType+"/"+key), 8)
}

// OwnKey returns key if [AggregateID] hashes it to id. It returns "" for a key that is a UUID, and
// for the key of another aggregate, which a publisher may have copied with other metadata.
func OwnKey(aggregateType string, id uuid.UUID, key string) string {
	if key == "" || strings.EqualFold(key, id.String()) || AggregateID(aggregateType, key) != id {
		return ""
	}
	return key
}

// AggregateKey returns the publisher's own key of the aggregate, such as "17". If the publisher
// gave none, it returns the aggregate's id as text.
func (e *Event) AggregateKey() string {
	return cmp.Or(OwnKey(e.AggregateType, e.AggregateID, e.Metadata.AggregateKey), e.AggregateID.String())
}

// Aggregate returns the aggregate as commands and the console take it, such as "order/17".
func (e *Event) Aggregate() string { return e.AggregateType + "/" + e.AggregateKey() }
