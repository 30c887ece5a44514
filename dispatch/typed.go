package dispatch

import (
	"cmp"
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
	"github.com/outbox/outbox/internal/lib/jsonengine"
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
// without exported fields.
func Typed[T any](fn func(ctx context.Context, e *event.Event, data T) error) Handler {
	if fn == nil {
		return HandlerFunc(nil) // Subscribe rejects a nil handler
	}
	if problem := checkDecodable(reflect.TypeFor[T]()); problem != nil {
		return invalidHandler{problem}
	}
	fields := fieldsOf(reflect.TypeFor[T]())
	return HandlerFunc(func(ctx context.Context, e *event.Event) error {
		var data T
		err := json.Unmarshal(e.Data, &data)
		if err == nil {
			err = fields.check(reflect.ValueOf(&data), e)
		} else {
			err = explainDecodeError(err, reflect.TypeFor[T](), e.Data)
		}
		if err != nil {
			return fmt.Errorf("%w into %T (version %d): %w", ErrDecode, data, e.Version, err)
		}
		return fn(ctx, e, data)
	})
}

// invalidHandler carries an error from [Typed] to [Dispatcher.Subscribe], which returns it.
type invalidHandler struct{ error }

// Handle returns the error.
func (i invalidHandler) Handle(context.Context, *event.Event) error { return i.error }

// checkDecodable returns an error if encoding/json cannot store any data in a value of type t.
func checkDecodable(t reflect.Type) error {
	t, hasUnmarshaler := dereference(t)
	if hasUnmarshaler {
		return nil
	}
	switch t.Kind() {
	case reflect.Struct:
		if t.NumField() > 0 && len(fieldsOf(t).names) == 0 {
			return fmt.Errorf("no field of %s is exported, so encoding/json would leave it empty", t)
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

// dereference follows pointer types to the type that receives the data. It stops early at a type
// that has its own unmarshaler.
func dereference(t reflect.Type) (target reflect.Type, hasUnmarshaler bool) {
	for !decodesItself(t) {
		if t.Kind() != reflect.Pointer {
			return t, false
		}
		t = t.Elem()
	}
	return t, true
}

func decodesItself(t reflect.Type) bool {
	pointer := reflect.PointerTo(t)
	_, streams := pointer.MethodByName("UnmarshalJSONFrom") // Go 1.26 lacks the interface.
	return streams && jsonengine.V2 || pointer.Implements(reflect.TypeFor[json.Unmarshaler]()) ||
		pointer.Implements(reflect.TypeFor[encoding.TextUnmarshaler]())
}

// fields holds the JSON keys that encoding/json maps to the fields of a struct.
type fields struct {
	names    []string
	required bool // whether marshalling the struct always writes at least one key
}

// fieldsOf returns the JSON keys of a struct, or of a pointer to one. The result is empty for other
// types, and for types that have their own unmarshaler.
func fieldsOf(t reflect.Type) (f fields) {
	t, hasUnmarshaler := dereference(t)
	if !hasUnmarshaler && t.Kind() == reflect.Struct {
		f.add(t, false, map[reflect.Type]bool{})
	}
	return f
}

// add adds the fields of the struct t, following the rules of encoding/json. optional is true
// inside an embedded pointer, whose fields are omitted when it is nil.
func (f *fields) add(t reflect.Type, optional bool, seen map[reflect.Type]bool) {
	if seen[t] {
		return
	}
	seen[t] = true
	for field := range t.Fields() {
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
		// An embedded struct counts even if its type is unexported, because its fields may be
		// exported.
		inlined := jsonengine.V2 && field.IsExported() && tag == ",embed"
		embedded := (field.Anonymous || inlined) && inner.Kind() == reflect.Struct
		if embedded && name == "" {
			f.add(inner, optional || pointer, seen)
			continue
		}
		if !embedded && !field.IsExported() {
			continue
		}
		f.names = append(f.names, cmp.Or(name, field.Name))
		list := strings.Split(options, ",")
		if !optional && !slices.Contains(list, "omitempty") && !slices.Contains(list, "omitzero") {
			f.required = true
		}
	}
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
