package jsontype

import (
	"encoding"
	"encoding/json"
	jsonv2 "encoding/json/v2"
	"reflect"
	"slices"
)

// method is a marshaler or an unmarshaler.
type method struct {
	contract reflect.Type
	// find names the method with a constant, because a variable would keep the linker from removing
	// a program's unused methods.
	find func(reflect.Type) (reflect.Method, bool)
}

// methods has those of each direction, in the order in which encoding/json prefers them.
var methods = [...][]method{
	encode: {
		{reflect.TypeFor[jsonv2.MarshalerTo](), func(t reflect.Type) (reflect.Method, bool) { return t.MethodByName("MarshalJSONTo") }},
		{reflect.TypeFor[json.Marshaler](), func(t reflect.Type) (reflect.Method, bool) { return t.MethodByName("MarshalJSON") }},
		{reflect.TypeFor[encoding.TextAppender](), func(t reflect.Type) (reflect.Method, bool) { return t.MethodByName("AppendText") }},
		{reflect.TypeFor[encoding.TextMarshaler](), func(t reflect.Type) (reflect.Method, bool) { return t.MethodByName("MarshalText") }},
	},
	decode: {
		{reflect.TypeFor[jsonv2.UnmarshalerFrom](), func(t reflect.Type) (reflect.Method, bool) { return t.MethodByName("UnmarshalJSONFrom") }},
		{reflect.TypeFor[json.Unmarshaler](), func(t reflect.Type) (reflect.Method, bool) { return t.MethodByName("UnmarshalJSON") }},
		{reflect.TypeFor[encoding.TextUnmarshaler](), func(t reflect.Type) (reflect.Method, bool) { return t.MethodByName("UnmarshalText") }},
	},
}

// in returns the method of t, or else of a pointer to t.
func (m *method) in(t reflect.Type) (reflect.Method, bool) {
	if !t.Implements(m.contract) {
		t = reflect.PointerTo(t)
	}
	found, _ := m.find(t)
	return found, t.Implements(m.contract)
}

// methodOf returns the method that encoding/json calls through a pointer to t, or nil.
func (d direction) methodOf(t reflect.Type) *method {
	i := slices.IndexFunc(methods[d], func(m method) bool { return reflect.PointerTo(t).Implements(m.contract) })
	if i < 0 {
		return nil
	}
	return &methods[d][i]
}

// Target follows pointer types to the type that receives decoded data, and reports whether that
// type has its own unmarshaler.
func Target(t reflect.Type) (target reflect.Type, hasUnmarshaler bool) {
	for t.Kind() == reflect.Pointer {
		t = t.Elem()
	}
	return t, decode.methodOf(t) != nil
}
