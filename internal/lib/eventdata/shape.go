package eventdata

import (
	"encoding/json"
	"reflect"
	"slices"
	"strings"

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
	byKey     map[string]int   // indexes into fields
	takesRest bool             // whether a map receives the members that match no field
	hidesData bool             // whether the struct can hold data, but has no field to receive it
	hidden    []jsontype.Field // those of an embedded struct that has only unexported fields
}

// field is a field of a struct, or of a struct that it embeds.
type field struct {
	jsontype.Field
	shape *shape
	// optional is true if the data may lack the field whatever else it has.
	optional bool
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
	var receivers []jsontype.Field
	receivers, s.hidesData, s.hidden = jsontype.Receivers(s.t)
	s.byKey = map[string]int{}
	for _, declared := range receivers {
		if declared.TakesRest {
			s.takesRest = true
			continue
		}
		f := field{Field: declared, shape: buildShape(declared.Type, begun)}
		f.optional = f.Type.Kind() == reflect.Pointer || slices.Contains(f.Options, "omitempty") ||
			slices.Contains(f.Options, "omitzero")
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
	receivers, hidesData, _ := jsontype.Receivers(t)
	return opaque || len(receivers) > 0 || hidesData
}

// match returns the index of the field that receives the member with the quoted name, or -1. Like
// encoding/json, it prefers an exact match, and otherwise ignores case.
func (s *shape) match(quoted []byte) int {
	name := quoted[1 : len(quoted)-1]
	if i, found := s.byKey[string(name)]; found {
		return i
	}
	for i := range s.fields {
		if strings.EqualFold(s.fields[i].Key, string(name)) {
			return i
		}
	}
	return -1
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
