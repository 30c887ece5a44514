package publish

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

// DefinedKey is the key that was passed to outbox.Definition.Message, unless that was a UUID.
type DefinedKey struct {
	text string    // a string or integer key
	id   uuid.UUID // the id that was derived from text
	err  error     // set if the key had an unsupported type; [Check] reports it
}

// KeyText returns a string or an integer as text.
func KeyText(key reflect.Value) string {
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
	case m.DefinedKey.err != nil:
		return id, "", m.DefinedKey.err
	case m.AggregateKey != "":
		if err := validate.Text(m.AggregateKey); err != nil {
			return id, "", fmt.Errorf("its key %w", err)
		}
		id = event.AggregateID(m.AggregateType, m.AggregateKey)
		key = m.AggregateKey
		if m.AggregateID != uuid.Nil && m.AggregateID != id {
			return id, "", errors.New("does not match AggregateKey: set only one of the two")
		}
	case id == uuid.Nil:
	case id == m.DefinedKey.id: // Otherwise the caller has given the message another aggregate.
		key = m.DefinedKey.text
		if key == "" {
			return id, "", errors.New("its key is empty")
		}
		if err := validate.Text(key); err != nil {
			return id, "", fmt.Errorf("its key %w: for a binary key, pass the result of AggregateID", err)
		}
	}
	if id == uuid.Nil {
		return id, "", errors.New("is the nil UUID")
	}
	stored := event.OwnKey(m.AggregateType, id, key) // It is empty for a key that is a UUID.
	if stored != key && id != event.AggregateID(m.AggregateType, key) {
		return id, "", errors.New("was derived for the definition's aggregate type, which differs from AggregateType")
	}
	return id, stored, nil
}

// Identify returns the id of the aggregate that a UUID, a string or an integer names. With any
// other type, the key makes its message invalid.
func Identify(aggregateType string, aggregate any) (id uuid.UUID, key DefinedKey) {
	if id, ok := aggregate.(uuid.UUID); ok { // The usual type needs no reflection.
		return id, key
	}
	v := reflect.ValueOf(aggregate)
	id, isID := uuidOf(v)
	switch {
	case isID:
	case v.CanInt(), v.CanUint(), v.Kind() == reflect.String:
		key.text = KeyText(v)
		id = event.AggregateID(aggregateType, key.text)
		key.id = id
	default:
		key.err = fmt.Errorf("is a %T: name the aggregate by a UUID, a text or a whole number", aggregate)
	}
	return id, key
}

// uuidOf returns the UUID in v, which is the nil UUID for a NULL. ok is false if v has none of the
// UUID types that Definition.Message lists.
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
