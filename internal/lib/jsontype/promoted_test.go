package jsontype

import (
	"encoding/json"
	"fmt"
	"math/big"
	"reflect"
	"strings"
	"sync"
	"testing"
	"time"

	"github.com/google/uuid"
)

type (
	stamped struct {
		time.Time
		Cents int
	}
	onlyTime struct{ time.Time }

	// ownMethods, ownPointerMethods and ownGeneric replace the methods of their embedded field.
	ownMethods        stamped
	ownPointerMethods stamped
	ownGeneric[T any] struct {
		time.Time
		Part T
	}
	// ownText does not, because encoding/json prefers the promoted MarshalJSON.
	ownText stamped

	promotedGeneric[T any] ownGeneric[T]
)

func (ownMethods) MarshalJSON() ([]byte, error)         { return []byte("1"), nil }
func (*ownMethods) UnmarshalJSON([]byte) error          { return nil }
func (*ownPointerMethods) MarshalJSON() ([]byte, error) { return []byte("1"), nil }
func (*ownPointerMethods) UnmarshalJSON([]byte) error   { return nil }
func (ownGeneric[T]) MarshalJSON() ([]byte, error)      { return []byte("1"), nil }
func (*ownGeneric[T]) UnmarshalJSON([]byte) error       { return nil }
func (ownText) MarshalText() ([]byte, error)            { return []byte("1"), nil }
func (*ownText) UnmarshalText([]byte) error             { return nil }

// filled returns a value of t without nil pointers or empty slices.
func filled(t reflect.Type) reflect.Value {
	v := reflect.New(t).Elem()
	switch t.Kind() {
	case reflect.Pointer:
		return filled(t.Elem()).Addr()
	case reflect.Slice:
		v.Set(reflect.Append(v, filled(t.Elem())))
	case reflect.Struct:
		for _, field := range v.Fields() {
			if field.CanSet() {
				field.Set(filled(field.Type()))
			}
		}
	}
	return v
}

func TestPromotedMarshalerThatReplacesFields(t *testing.T) {
	for name, c := range map[string]struct {
		data reflect.Type
		want string // the embedded field, or "" if nothing is lost
	}{
		"a time":           {reflect.TypeFor[stamped](), "Time (time.Time)"},
		"behind a pointer": {reflect.TypeFor[*stamped](), "Time (time.Time)"},
		"in a list":        {reflect.TypeFor[struct{ Lines []*stamped }](), "Lines[].Time (time.Time)"},
		"in a base":        {reflect.TypeFor[struct{ stamped }](), "stamped.Time (time.Time)"},
		"a generic type":   {reflect.TypeFor[promotedGeneric[int]](), "Time (time.Time)"},
		"its own text":     {reflect.TypeFor[ownText](), "Time (time.Time)"},
		"a UUID": {reflect.TypeFor[struct {
			uuid.UUID
			Cents int
		}](), "UUID (uuid.UUID)"},
		"a pointer with a tag": {reflect.TypeFor[struct {
			*time.Time `json:"at"`
			Cents      int
		}](), "Time (*time.Time)"},
		"a pointer receiver": {reflect.TypeFor[*struct {
			big.Int
			Cents int
		}](), "Int (big.Int)"},
		"through a base": {reflect.TypeFor[struct {
			onlyTime
			Amount
		}](), "onlyTime (jsontype.onlyTime)"},
		"a UUID beside a time": {reflect.TypeFor[struct {
			uuid.UUID
			time.Time
		}](), "Time (time.Time)"},

		"no other field":          {reflect.TypeFor[onlyTime](), ""},
		"its own methods":         {reflect.TypeFor[ownMethods](), ""},
		"those behind a pointer":  {reflect.TypeFor[*ownMethods](), ""},
		"those of a base":         {reflect.TypeFor[struct{ ownMethods }](), ""},
		"its own pointer methods": {reflect.TypeFor[*ownPointerMethods](), ""},
		"its own generic methods": {reflect.TypeFor[ownGeneric[int]](), ""},
		"generic and a pointer":   {reflect.TypeFor[*ownGeneric[*int]](), ""},
		"a field with a name":     {reflect.TypeFor[struct{ At, Until time.Time }](), ""},
		"fields that are never stored": {reflect.TypeFor[*struct {
			time.Time
			sync.Mutex
			Marker
			Ignored int `json:"-"`
			valid   bool
		}](), ""},
	} {
		t.Run(name, func(t *testing.T) {
			for way, err := range map[string]error{"encoding": marshalError(filled(c.data).Interface()), "decoding": Decoding(c.data)} {
				got := ""
				if err != nil {
					got, _, _ = strings.Cut(err.Error(), " is embedded")
				}
				if got != c.want {
					t.Errorf("%s: got %q, want %q", way, got, c.want)
				}
			}
		})
	}
}

func TestValueWithAPromotedMarshalerIsRefused(t *testing.T) {
	type cycle struct {
		*cycle
		time.Time
	}
	for _, data := range []reflect.Value{
		reflect.ValueOf(stamped{Cents: 42}),
		reflect.ValueOf(map[string]any{"paid": stamped{Cents: 42}}),
		reflect.ValueOf([]json.Marshaler{stamped{Cents: 42}}),
		reflect.ValueOf(cycle{cycle: nil}),
	} {
		text, err := json.Marshal(data.Interface())
		if err != nil || strings.Contains(string(text), "42") {
			t.Fatalf("%s: got %s and the error %v, want only the time", data.Type(), text, err)
		}
		err = marshalError(data.Interface())
		if !strings.Contains(fmt.Sprint(err), "give the embedded field a name") {
			t.Errorf("%s: got %v, want a refusal with the way out", data.Type(), err)
		}
	}
}
