package dispatch

import (
	"context"
	"encoding"
	"encoding/json"
	"errors"
	"fmt"
	"maps"
	"reflect"
	"slices"
	"strings"

	"github.com/outbox/outbox/event"
)

// ErrDecode is wrapped by the error of a [Typed] handler whose event does not decode.
var ErrDecode = errors.New("event data does not decode")

// Typed returns a handler that decodes the event's data as JSON into a T before it calls fn.
// Fields that T does not have are ignored, so a producer may add some.
//
// If T is a struct, data that has none of its fields does not decode either: fn would see an
// empty T, and send a mail to "". A misspelt envelope has such data, and so has an event of
// another type. If all fields of T are marked omitempty or omitzero, an event may lack all of them.
//
// Data that does not decode is an ordinary error wrapping [ErrDecode], not a permanent one:
// during a rolling deploy an old worker meets new events, and the next attempt is made by a
// new one. A permanent error would turn those events into dead letters, and let the later
// events of their aggregates overtake them. The price is that an event that never decodes
// holds back its aggregate until its attempts are used up. A middleware that returns
// Permanent(err) where errors.Is(err, ErrDecode) chooses the other way.
//
// Subscribe refuses the handler if nothing decodes into T, such as a struct without exported
// fields.
func Typed[T any](fn func(ctx context.Context, e *event.Event, data T) error) Handler {
	if fn == nil {
		return HandlerFunc(nil) // so that Subscribe refuses it
	}
	if problem := undecodable(reflect.TypeFor[T]()); problem != nil {
		return invalid{problem}
	}
	fields := fieldsOf(reflect.TypeFor[T]())
	return HandlerFunc(func(ctx context.Context, e *event.Event) error {
		var data T
		err := json.Unmarshal(e.Data, &data)
		if err == nil {
			err = fields.check(reflect.ValueOf(&data), e)
		} else if encodedTwice(e.Data) {
			err = fmt.Errorf("%w: the publisher has encoded the data as JSON twice", err)
		}
		if err != nil {
			return fmt.Errorf("%w into %T (version %d): %w", ErrDecode, data, e.Version, err)
		}
		return fn(ctx, e, data)
	})
}

// invalid is a handler that [Dispatcher.Subscribe] refuses with its error.
type invalid struct{ error }

// Handle returns the error.
func (i invalid) Handle(context.Context, *event.Event) error { return i.error }

// undecodable says why encoding/json can put nothing into a T, if it cannot.
func undecodable(t reflect.Type) error {
	for ; ; t = t.Elem() {
		if decodesItself(t) {
			return nil
		}
		if t.Kind() != reflect.Pointer {
			break
		}
	}
	switch t.Kind() {
	case reflect.Struct:
		if t.NumField() > 0 && len(fieldsOf(t).names) == 0 {
			return fmt.Errorf("no field of %s is exported, so that encoding/json leaves it empty", t)
		}
	case reflect.Interface:
		if t.NumMethod() > 0 {
			return fmt.Errorf("encoding/json cannot decode into the interface %s", t)
		}
	case reflect.Chan, reflect.Func, reflect.Complex64, reflect.Complex128, reflect.UnsafePointer:
		return fmt.Errorf("encoding/json cannot decode into %s", t)
	}
	return nil
}

func decodesItself(t reflect.Type) bool {
	pointer := reflect.PointerTo(t)
	return pointer.Implements(reflect.TypeFor[json.Unmarshaler]()) || pointer.Implements(reflect.TypeFor[encoding.TextUnmarshaler]())
}

// fields are the names that encoding/json looks for in an object that becomes a struct.
type fields struct {
	names    []string
	required bool // at least one of them is always written
}

// fieldsOf returns the fields of a struct, also behind pointers. Other types have none, nor has a
// type that decodes itself.
func fieldsOf(t reflect.Type) (f fields) {
	for ; ; t = t.Elem() {
		if decodesItself(t) {
			return f
		}
		if t.Kind() != reflect.Pointer {
			break
		}
	}
	if t.Kind() == reflect.Struct {
		f.add(t, false, map[reflect.Type]bool{})
	}
	return f
}

// add adds the fields of t by the rules of encoding/json. The fields of an embedded pointer are
// missing where it is nil.
func (f *fields) add(t reflect.Type, optional bool, seen map[reflect.Type]bool) {
	if seen[t] {
		return
	}
	seen[t] = true
	for i := range t.NumField() {
		field := t.Field(i)
		tag := field.Tag.Get("json")
		if tag == "-" {
			continue
		}
		name, options, _ := strings.Cut(tag, ",")
		inner := field.Type
		pointer := field.Type.Kind() == reflect.Pointer
		if pointer {
			inner = inner.Elem()
		}
		// An unexported type counts too: its fields may be exported.
		embedded := field.Anonymous && inner.Kind() == reflect.Struct
		if embedded && name == "" {
			f.add(inner, optional || pointer, seen)
			continue
		}
		if !embedded && !field.IsExported() {
			continue
		}
		if name == "" {
			name = field.Name
		}
		f.names = append(f.names, name)
		list := strings.Split(options, ",")
		if !optional && !slices.Contains(list, "omitempty") && !slices.Contains(list, "omitzero") {
			f.required = true
		}
	}
}

// check returns an error if e's data has none of the fields. The data was decoded into what target
// points to. Only if that is still empty does check read the data again.
func (f fields) check(target reflect.Value, e *event.Event) error {
	if len(f.names) == 0 {
		return nil
	}
	for target.Kind() == reflect.Pointer {
		if target.IsNil() {
			return nil // null, which fn can tell from an empty struct
		}
		target = target.Elem()
	}
	if !target.IsZero() {
		return nil
	}
	var members map[string]json.RawMessage // nil for null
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
		return fmt.Errorf("none of the expected fields (%s) is there", nameList(f.names))
	}
	err := fmt.Errorf("none of the expected fields (%s) is there, only %s", nameList(f.names), nameList(slices.Sorted(maps.Keys(members))))
	if slip := event.Misspelt(e.Data); slip != "" && e.Version == 0 {
		return fmt.Errorf("%w: a misspelt envelope? %s", err, slip)
	}
	return err
}

// nameList lists names for an error. A foreign payload can have any number of them, of any length.
func nameList(names []string) string {
	const (
		most    = 10
		longest = 40
	)
	var text strings.Builder
	for i, name := range names {
		if i == most {
			fmt.Fprintf(&text, " and %d more", len(names)-most)
			break
		}
		if i > 0 {
			text.WriteString(", ")
		}
		if runes := []rune(name); len(runes) > longest {
			name = string(runes[:longest]) + "…"
		}
		text.WriteString(name)
	}
	return text.String()
}
