package jsontype

import (
	"encoding"
	"encoding/json"
	jsonv2 "encoding/json/v2"
	"reflect"
)

// Target follows pointer types to the type that receives decoded data. It stops early at a type
// that has its own unmarshaler.
func Target(t reflect.Type) (target reflect.Type, hasUnmarshaler bool) {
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
	return implements[jsonv2.UnmarshalerFrom](pointer) || implements[json.Unmarshaler](pointer) ||
		implements[encoding.TextUnmarshaler](pointer)
}

// encodesItself reports whether t has a marshaler. The methods of a pointer to t do not count.
func encodesItself(t reflect.Type) bool {
	return implements[jsonv2.MarshalerTo](t) || implements[json.Marshaler](t) ||
		implements[encoding.TextAppender](t) || implements[encoding.TextMarshaler](t)
}

func implements[Interface any](t reflect.Type) bool {
	return t.Implements(reflect.TypeFor[Interface]())
}
