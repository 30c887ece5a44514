package jsontype

import (
	"encoding/json"
	"errors"
	"fmt"
	"reflect"
	"strings"
	"sync"
	"testing"
	"time"
)

type (
	Marker struct{}
	marker struct{}

	// dynamicMessage keeps its data in a private field without a tag, as dynamicpb.Message does.
	dynamicMessage struct{ known map[int]int }

	// handWritten stores its ignored field through a marshaler, but has no unmarshaler.
	handWritten struct {
		Cents int `json:"-"`
	}
)

func (*dynamicMessage) ProtoReflect() {}

func (h handWritten) MarshalJSON() ([]byte, error) { return json.Marshal(Amount(h)) }

func TestStructWithoutDataIsAccepted(t *testing.T) {
	type ignoredBase struct {
		Money `json:"-"`
	}
	for name, data := range map[string]any{
		"an ignored base":            ignoredBase{Money{42}},
		"an ignored base of a base":  struct{ ignoredBase }{},
		"a marker":                   struct{ Marker }{},
		"a private marker":           struct{ marker }{},
		"a pointer to a marker":      struct{ *Marker }{},
		"a blank field":              struct{ _ int }{},
		"an embedded mutex":          &struct{ sync.RWMutex }{},
		"a private mutex":            struct{ lock *sync.Mutex }{new(sync.Mutex)},
		"an empty message":           &emptyMessage{state: 1},
		"an embedded, empty message": struct{ *emptyMessage }{},
		"an ignored field": struct {
			Cents int `json:"-"`
		}{42},
	} {
		t.Run(name, func(t *testing.T) {
			target := reflect.TypeOf(data)
			err := errors.Join(marshalError(data), Decoding(target), Decoding(reflect.PointerTo(target)))
			if err != nil {
				t.Error(err)
			}
		})
	}
}

func TestStructWithOnlyHiddenDataIsNoticed(t *testing.T) {
	for name, data := range map[string]any{
		"a private field":                 Money{},
		"a private field named state":     struct{ state int }{42},
		"a base":                          struct{ Money }{},
		"a pointer to a base":             &struct{ *Money }{},
		"an opaque message":               &opaqueChoice{},
		"a dynamic message":               &dynamicMessage{known: nil},
		"a marshaler of a private field":  writeOnly{},
		"a marshaler of an ignored field": handWritten{},
		"a private field beside an ignored one": struct {
			Amount `json:"-"`
			cents  int
		}{cents: 42},
		"a private field beside an empty message": struct {
			*emptyMessage
			cents int
		}{cents: 42},
	} {
		t.Run(name, func(t *testing.T) {
			target, _ := Target(reflect.TypeOf(data))
			if _, hidesData, _ := Receivers(target); !hidesData && Decoding(target) == nil {
				t.Error("got no refusal and no hidden data, want either, because a handler would get an empty value")
			}
		})
	}
}

func TestRefusalOfAValueNamesTheTag(t *testing.T) {
	err := marshalError(struct{ Money }{Money{42}})
	if !strings.Contains(fmt.Sprint(err), `json:"-"`) {
		t.Errorf("got %v, want the tag that an event without data needs", err)
	}
}

type (
	// choice cannot be decoded without the help of a type that contains it.
	choice struct {
		Month fmt.Stringer `protobuf_oneof:"month"`
	}

	byPointer[T any] struct{ Part T }
	byValue[T any]   map[string]T
)

func (*byPointer[T]) UnmarshalJSON([]byte) error { return nil }
func (byValue[T]) UnmarshalJSON([]byte) error    { return nil }

func TestNothingIsUndecodableBelowAnUnmarshaler(t *testing.T) {
	may := choice{time.May}
	for _, inner := range []sample{
		leaf(byPointer[fmt.Stringer]{time.May}, ""),
		leaf(byPointer[choice]{may}, ""),
		leaf(byPointer[map[string][]*choice]{}, ""),
		leaf(byPointer[struct{ *amount }]{}, ""),
		leaf(byValue[fmt.Stringer]{"a": time.May}, ""),
		leaf(byValue[choice]{"a": may}, ""),
	} {
		t.Run(inner.name, func(t *testing.T) {
			for _, s := range append(wrappers(inner), inner) {
				if err := errors.Join(marshalError(s.value.Interface()), Decoding(s.value.Type())); err != nil {
					t.Errorf("%s: %v", s.name, err)
				}
			}
		})
	}
}

func TestUnmarshalerHidesNoOtherDefect(t *testing.T) {
	for want, data := range map[string]any{
		"Part (jsontype.Money) is stored as {}": byPointer[Money]{Money{42}},
		"Part (jsontype.Opaque) is an opaque":   byPointer[*Opaque]{&Opaque{}},
		"Beside.Month (fmt.Stringer) is a protobuf oneof": struct {
			Below  byPointer[choice]
			Beside choice
		}{},
	} {
		t.Run(want, func(t *testing.T) {
			err := errors.Join(marshalError(data), Decoding(reflect.TypeOf(data)))
			if !strings.Contains(fmt.Sprint(err), want) {
				t.Errorf("got %v, want a refusal", err)
			}
		})
	}
}
