package eventdata

import (
	"bytes"
	"encoding/json"
	"reflect"
	"slices"

	"github.com/outbox/outbox/internal/lib/jsontype"
)

// shape describes how encoding/json fills a type. A pointer has the shape of its target.
type shape struct {
	t reflect.Type
	// opaque is true if the type has its own unmarshaler. Its parts are then unknown.
	opaque bool
	// hasFields is true for a struct that is not opaque, and for a collection that can hold one.
	hasFields bool

	element *shape // set for a slice, an array and a map

	fields    []field
	byKey     map[string]int // indexes into fields
	takesRest bool           // whether a map receives the members that match no field
}

// field is a field of a struct, or of a struct that it embeds.
type field struct {
	jsontype.Field
	shape *shape
	key   []byte
	// optional is true if the data may lack the field whatever else it has.
	optional bool
	// pointer is the index of the innermost embedded pointer that leads to the field, if any.
	pointer []int
}

// buildShape returns the shape of t. begun ends the recursion for a type that contains itself.
func buildShape(t reflect.Type, begun map[reflect.Type]*shape) *shape {
	t, opaque := jsontype.Target(t)
	if s := begun[t]; s != nil {
		return s
	}
	s := &shape{t: t, opaque: opaque, hasFields: !opaque && holdsStruct(t)}
	begun[t] = s
	switch {
	case opaque:
	case isCollection(t):
		s.element = buildShape(t.Elem(), begun)
	case t.Kind() == reflect.Struct:
		s.addFields(begun)
	}
	return s
}

func (s *shape) addFields(begun map[reflect.Type]*shape) {
	s.byKey = map[string]int{}
	for _, declared := range jsontype.Winners(s.t) {
		if declared.TakesRest {
			s.takesRest = true
			continue
		}
		f := field{Field: declared, shape: buildShape(declared.Type, begun), key: []byte(declared.Key)}
		f.optional = f.Type.Kind() == reflect.Pointer || slices.Contains(f.Options, "omitempty") ||
			slices.Contains(f.Options, "omitzero")
		for n := 1; n < len(f.Index); n++ {
			if s.t.FieldByIndex(f.Index[:n]).Type.Kind() == reflect.Pointer {
				f.pointer = f.Index[:n]
			}
		}
		s.byKey[f.Key] = len(s.fields)
		s.fields = append(s.fields, f)
	}
}

func isCollection(t reflect.Type) bool {
	return t.Kind() == reflect.Slice || t.Kind() == reflect.Array || t.Kind() == reflect.Map
}

// holdsStruct reports whether t is a struct that reads data, or leads to one through pointers and
// collections.
func holdsStruct(t reflect.Type) bool {
	var passed []reflect.Type
	for (t.Kind() == reflect.Pointer || isCollection(t)) && !slices.Contains(passed, t) {
		passed = append(passed, t)
		t = t.Elem()
	}
	if t.Kind() != reflect.Struct {
		return false
	}
	_, opaque := jsontype.Target(t)
	return opaque || len(jsontype.Fields(t)) > 0
}

// match returns the index of the field that receives the member with the quoted name, or -1. Like
// encoding/json, it prefers an exact match, and otherwise ignores case.
func (s *shape) match(quoted []byte) int {
	name := quoted[1 : len(quoted)-1]
	if i, found := s.byKey[string(name)]; found {
		return i
	}
	for i := range s.fields {
		if bytes.EqualFold(s.fields[i].key, name) {
			return i
		}
	}
	return -1
}

// in returns the value of f in the struct v. ok is false if an embedded pointer on the way is nil.
func (f *field) in(v reflect.Value) (_ reflect.Value, ok bool) {
	for _, i := range f.Index {
		if v.Kind() == reflect.Pointer {
			if v.IsNil() {
				return v, false
			}
			v = v.Elem()
		}
		v = v.Field(i)
	}
	return v, true
}

// decode decodes value alone into a new value of the shape's type.
func (s *shape) decode(value []byte) error {
	return json.Unmarshal(value, reflect.New(s.t).Interface())
}

// decodeField returns a new struct in which only f is decoded, from value. Decoding through the
// struct applies the options of the field's tag, such as "string".
func (s *shape) decodeField(f *field, value []byte) (reflect.Value, error) {
	key, _ := json.Marshal(f.Key) // A string always marshals.
	target := reflect.New(s.t)
	err := json.Unmarshal(slices.Concat([]byte("{"), key, []byte(":"), value, []byte("}")), target.Interface())
	return target.Elem(), err
}
