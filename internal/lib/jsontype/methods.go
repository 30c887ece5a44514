package jsontype

import (
	"encoding"
	"encoding/json"
	"reflect"

	"github.com/outbox/outbox/internal/lib/jsonengine"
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
	_, streams := pointer.MethodByName("UnmarshalJSONFrom") // Go 1.26 lacks the interface.
	return streams && jsonengine.V2 || implements[json.Unmarshaler](pointer) ||
		implements[encoding.TextUnmarshaler](pointer)
}

// encodesItself reports whether t has a marshaler. The methods of a pointer to t do not count.
func encodesItself(t reflect.Type) bool {
	_, streams := t.MethodByName("MarshalJSONTo")
	if jsonengine.V2 && (streams || implements[encoding.TextAppender](t)) {
		return true
	}
	return implements[json.Marshaler](t) || implements[encoding.TextMarshaler](t)
}

func implements[Interface any](t reflect.Type) bool {
	return t.Implements(reflect.TypeFor[Interface]())
}
