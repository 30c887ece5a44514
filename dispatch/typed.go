package dispatch

import (
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"maps"
	"reflect"
	"slices"
	"strings"

	"github.com/outbox/outbox/event"
	"github.com/outbox/outbox/internal/lib/jsontype"
	"github.com/outbox/outbox/internal/lib/logging"
)

// ErrDecode is wrapped by the error that a [Typed] handler returns if it cannot decode an event.
var ErrDecode = errors.New("event data does not decode")

// Typed returns a handler that decodes the event's JSON data into a T, and then calls fn. Unknown
// fields are ignored, so a publisher can add fields.
//
// If T is a struct, data that contains none of its fields is an error, so that fn never acts on an
// accidentally empty T. Such data usually comes from a misspelt envelope or an event of another
// type. If every field of T is tagged omitempty or omitzero, the data may omit all of them.
//
// A decoding error wraps [ErrDecode] and is retried. During a rolling deploy an old worker can get
// new events, and a new worker then makes the next attempt. A permanent error would turn those
// events into dead letters, and let later events of their aggregates overtake them. The trade-off
// is head-of-line blocking: an event that never decodes blocks its aggregate until its attempts are
// used up. To avoid that, add middleware that wraps ErrDecode in [Permanent].
//
// Subscribe rejects the handler if no JSON can be decoded into T, for example if T is a struct
// whose data is all in unexported fields. It logs the warning data_type_lossy if that holds for a
// part of T.
func Typed[T any](fn func(ctx context.Context, e *event.Event, data T) error) Handler {
	if fn == nil {
		return HandlerFunc(nil) // Subscribe rejects a nil handler
	}
	t := reflect.TypeFor[T]()
	return &typedHandler[T]{fn: fn, check: jsontype.Decoding(t), fields: fieldsOf(t)}
}

type typedHandler[T any] struct {
	fn     func(ctx context.Context, e *event.Event, data T) error
	check  *jsontype.Check
	fields fields
}

// DataChecks implements [jsontype.Checked].
func (h *typedHandler[T]) DataChecks() []*jsontype.Check { return []*jsontype.Check{h.check} }

func (h *typedHandler[T]) Handle(ctx context.Context, e *event.Event) error {
	// Subscribe has not seen the check if another handler wraps this one.
	if h.check.Refusal != nil {
		return h.check.Refusal
	}
	h.check.Warn(&logging.Default, e.Type)

	var data T
	err := json.Unmarshal(e.Data, &data)
	if err == nil {
		err = h.fields.check(reflect.ValueOf(&data), e)
	} else {
		err = explainDecodeError(err, reflect.TypeFor[T](), e.Data)
	}
	if err != nil {
		return fmt.Errorf("%w into %T (version %d): %w", ErrDecode, data, e.Version, err)
	}
	return h.fn(ctx, e, data)
}

// fields holds the JSON keys that encoding/json maps to the fields of a struct.
type fields struct {
	names    []string
	required bool // whether marshalling the struct always writes at least one key
}

// fieldsOf returns the JSON keys of a struct, or of a pointer to one. The result is empty for other
// types, and for types that have their own unmarshaler.
func fieldsOf(t reflect.Type) (f fields) {
	t, hasUnmarshaler := jsontype.Target(t)
	if hasUnmarshaler || t.Kind() != reflect.Struct {
		return f
	}
	for _, field := range jsontype.Fields(t) {
		f.names = append(f.names, field.Key)
		omittable := slices.Contains(field.Options, "omitempty") || slices.Contains(field.Options, "omitzero")
		if !omittable && !field.BehindPointer {
			f.required = true
		}
	}
	return f
}

// check returns an error if e's data contains none of the fields. target points to the decoded
// value. The data is parsed a second time only if that value is zero.
func (f fields) check(target reflect.Value, e *event.Event) error {
	if len(f.names) == 0 {
		return nil
	}
	for target.Kind() == reflect.Pointer {
		if target.IsNil() {
			return nil // the data is null, which the handler can distinguish from an empty struct
		}
		target = target.Elem()
	}
	if !target.IsZero() {
		return nil
	}

	var members map[string]json.RawMessage // stays nil if the data is null
	if err := json.Unmarshal(e.Data, &members); err != nil {
		return err
	}
	for member := range members {
		if slices.ContainsFunc(f.names, func(name string) bool { return strings.EqualFold(name, member) }) {
			return nil
		}
	}
	if !f.required && (e.Version > 0 || len(members) == 0) {
		return nil
	}
	if len(members) == 0 {
		return fmt.Errorf("none of the expected fields (%s) is present", nameList(f.names))
	}
	err := fmt.Errorf("none of the expected fields (%s) is present, only %s", nameList(f.names), nameList(slices.Sorted(maps.Keys(members))))
	if hint := event.Misspelt(e.Data); hint != "" && e.Version == 0 {
		return fmt.Errorf("%w: a misspelt envelope? %s", err, hint)
	}
	return err
}

// nameList formats names for an error message. It limits their number and length, because they can
// come from an arbitrary payload.
func nameList(names []string) string {
	const (
		maxNames = 10
		maxRunes = 40
	)
	var text strings.Builder
	for i, name := range names {
		if i == maxNames {
			fmt.Fprintf(&text, " and %d more", len(names)-maxNames)
			break
		}
		if i > 0 {
			text.WriteString(", ")
		}
		if runes := []rune(name); len(runes) > maxRunes {
			name = string(runes[:maxRunes]) + "…"
		}
		text.WriteString(name)
	}
	return text.String()
}
