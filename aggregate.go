package outbox

import (
	"errors"
	"fmt"
	"reflect"
	"strconv"

	"github.com/google/uuid"

	"github.com/outbox/outbox/event"
	"github.com/outbox/outbox/internal/pg/insert"
)

// Key is what a service calls an aggregate by: a text or a whole number.
type Key interface {
	~string | ~int | ~int16 | ~int32 | ~int64 | ~uint | ~uint16 | ~uint32 | ~uint64
}

// AggregateID returns the id of an aggregate whose own key is no UUID, such as 42 or "cus_9s6XK".
// It is the same in every service, and in SQL: events.aggregate_id('customer', 42). A text that is
// a UUID stays that UUID.
//
// The id does not show the key. To keep the key visible, publish with [Message].AggregateKey.
func AggregateID[K Key](aggregateType string, key K) uuid.UUID {
	return event.AggregateID(aggregateType, keyText(reflect.ValueOf(key)))
}

func keyText(key reflect.Value) string {
	switch {
	case key.CanInt():
		return strconv.FormatInt(key.Int(), 10)
	case key.CanUint():
		return strconv.FormatUint(key.Uint(), 10)
	}
	return key.String()
}

// aggregate returns the id of the message's aggregate, and the key to store in the metadata.
func (m Message) aggregate() (id uuid.UUID, key string, err error) {
	id = m.AggregateID
	switch {
	case m.wrongKey != nil:
		return id, "", m.wrongKey
	case m.AggregateKey != "":
		if err := insert.CheckText(m.AggregateKey); err != nil {
			return id, "", fmt.Errorf("its key %w", err)
		}
		id = event.AggregateID(m.AggregateType, m.AggregateKey)
		key = m.AggregateKey
		if m.AggregateID != uuid.Nil && m.AggregateID != id {
			return id, "", errors.New("is not made from AggregateKey: set only one of the two")
		}
	case insert.CheckText(m.definedKey) == nil: // a definition takes any bytes as a key
		key = m.definedKey
	}
	if id == uuid.Nil {
		return id, "", errors.New("is the nil UUID")
	}
	return id, event.OwnKey(m.AggregateType, id, key), nil
}

// about returns the message for an aggregate that is named by its UUID or its own key.
func (m Message) about(aggregate any) Message {
	v := reflect.ValueOf(aggregate)
	switch id, isID := aggregate.(uuid.UUID); {
	case isID:
		m.AggregateID = id
	case v.CanInt(), v.CanUint(), v.Kind() == reflect.String:
		m.definedKey = keyText(v)
		m.AggregateID = event.AggregateID(m.AggregateType, m.definedKey)
	default:
		m.wrongKey = fmt.Errorf("is a %T: name the aggregate by a UUID, a text or a whole number", aggregate)
	}
	return m
}
