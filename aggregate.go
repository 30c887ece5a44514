package outbox

import (
	"errors"
	"fmt"
	"reflect"
	"strconv"

	"github.com/google/uuid"
	"github.com/jackc/pgx/v5/pgtype"

	"github.com/outbox/outbox/event"
	"github.com/outbox/outbox/internal/publish/validate"
)

// Key is the constraint for a service's own aggregate keys: strings and integers.
type Key interface {
	~string | ~int | ~int16 | ~int32 | ~int64 | ~uint | ~uint16 | ~uint32 | ~uint64
}

// AggregateID derives an aggregate's UUID from a key such as 42 or "cus_9s6XK". The result is the
// same in every service, and in SQL: events.aggregate_id('customer', 42). If key is a UUID in text
// form, AggregateID returns that UUID.
//
// The id is a hash. To let handlers and operators see the key, publish with [Message.AggregateKey].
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
	case m.keyErr != nil:
		return id, "", m.keyErr
	case m.AggregateKey != "":
		if err := validate.Text(m.AggregateKey); err != nil {
			return id, "", fmt.Errorf("its key %w", err)
		}
		id = event.AggregateID(m.AggregateType, m.AggregateKey)
		key = m.AggregateKey
		if m.AggregateID != uuid.Nil && m.AggregateID != id {
			return id, "", errors.New("does not match AggregateKey: set only one of the two")
		}
	case validate.Text(m.definedKey) == nil:
		// Definition.Message accepts any bytes as a key, but only valid text can be stored.
		key = m.definedKey
	}
	if id == uuid.Nil {
		return id, "", errors.New("is the nil UUID")
	}
	return id, event.OwnKey(m.AggregateType, id, key), nil
}

// withAggregate returns m with its aggregate set from a UUID, a string or an integer. Any other
// type makes the message invalid.
func (m Message) withAggregate(aggregate any) Message {
	if id, ok := aggregate.(uuid.UUID); ok { // The usual type needs no reflection.
		m.AggregateID = id
		return m
	}
	v := reflect.ValueOf(aggregate)
	id, isID := uuidOf(v)
	switch {
	case isID:
		m.AggregateID = id
	case v.CanInt(), v.CanUint(), v.Kind() == reflect.String:
		m.definedKey = keyText(v)
		m.AggregateID = event.AggregateID(m.AggregateType, m.definedKey)
	default:
		m.keyErr = fmt.Errorf("is a %T: name the aggregate by a UUID, a text or a whole number", aggregate)
	}
	return m
}

// uuidOf returns the UUID in v, which is the nil UUID for a NULL. ok is false if v has none of the
// UUID types that [Definition.Message] lists.
func uuidOf(v reflect.Value) (id uuid.UUID, ok bool) {
	if v.Kind() != reflect.Array && v.Kind() != reflect.Struct {
		return id, false
	}
	switch t := v.Type(); {
	case t.ConvertibleTo(reflect.TypeFor[uuid.UUID]()):
		for i := range id {
			id[i] = byte(v.Index(i).Uint())
		}
		return id, true
	case t.ConvertibleTo(reflect.TypeFor[pgtype.UUID]()), t.ConvertibleTo(reflect.TypeFor[uuid.NullUUID]()):
		if !v.FieldByName("Valid").Bool() {
			return id, true
		}
		return uuidOf(v.Field(0))
	case t.Kind() == reflect.Struct && t.NumField() == 1 && t.Field(0).Anonymous:
		return uuidOf(v.Field(0))
	}
	return id, false
}
