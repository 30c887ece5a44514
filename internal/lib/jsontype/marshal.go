package jsontype

import (
	"encoding/json"
	"encoding/json/jsontext"
	jsonv2 "encoding/json/v2"
	"errors"
	"fmt"
	"reflect"
	"slices"
	"strings"

	"github.com/outbox/outbox/internal/lib/sanitise"
)

var (
	// plain encodes as [json.Marshal] does, but URLs stay readable in the table.
	plain = jsonv2.JoinOptions(json.DefaultOptionsV1(), jsontext.EscapeForHTML(false))
	// throughPointers also calls a marshaler with a pointer receiver for a value without an
	// address, as in a map or an interface. json.Marshal skips that method, but always calls the
	// unmarshaler.
	throughPointers = jsonv2.JoinOptions(plain, jsonv2.WithMarshalers(jsonv2.MarshalToFunc(
		func(encoder *jsontext.Encoder, pointer any) error {
			if c := checkOf(reflect.TypeOf(pointer).Elem()); !c.hasMethod || !c.needsPointer {
				return errors.ErrUnsupported // This selects the usual encoding.
			}
			return jsonv2.MarshalEncode(encoder, pointer, jsonv2.WithMarshalers(nil))
		})))
)

// Marshal encodes data with encoding/json. It returns an error if a part of data that is not empty
// would not be stored, or if data has invalid UTF-8. The errors quote no value and no map key,
// apart from the texts of the data's own marshalers.
func Marshal(data any) ([]byte, error) {
	v := reflect.ValueOf(data)
	defects, options := examine(v)
	if len(defects) > 0 {
		return nil, refusal(defects)
	}
	text, err := jsonv2.Marshal(data, options)
	if err != nil {
		return nil, withoutValues(err, v)
	}
	if hasReplacement(text) {
		defects = replacementsIn(text).cause(v)
	}
	return text, refusal(defects)
}

// examine returns the defects by which v would lose data, or else the options that encode all of
// it.
func examine(v reflect.Value) ([]defect, json.Options) {
	if !v.IsValid() || !checkOf(v.Type()).needsSearch {
		return nil, plain
	}
	options := plain
	defects := search(v, storedFields, func(part reflect.Value) (found []defect, descend bool) {
		c := checkOf(part.Type())
		if c.needsPointer && (!part.CanAddr() || part.Kind() == reflect.Map) {
			options = throughPointers
		}
		found = slices.DeleteFunc(slices.Clone(c.defects), func(d defect) bool { return d.spares(part) })
		return found, c.needsSearch && !c.hasMethod
	})
	return defects, options
}

// withoutValues rewords those errors from encoding v that can quote a value or a map key.
func withoutValues(err error, v reflect.Value) error {
	marshaler, ok := errors.AsType[*json.MarshalerError](err)
	if ok && pointee(marshaler.Type) != reflect.TypeFor[json.Number]() { // It has a marshaler too.
		switch cause := marshaler.Err.(type) {
		case *json.MarshalerError: // throughPointers has wrapped it.
			return withoutValues(cause, v)
		case *json.SyntaxError:
			return sanitise.Redacted(fmt.Sprintf("the output of %s is not JSON", pointee(marshaler.Type)), err)
		}
		return err
	}
	_, ofType := errors.AsType[*json.UnsupportedTypeError](err)
	if ofType || strings.HasPrefix(err.Error(), "json: unsupported value: encountered a cycle") {
		return err
	}
	if found := search(v, storedFields, inspectNumber); found != nil {
		return sanitise.Redacted(refusal(found).Error(), err)
	}
	return sanitise.Redacted(fmt.Sprintf("%s has a value or a map key that encoding/json does not support", v.Type()), err)
}

// inspectNumber is the [inspector] that finds NaN, an infinity or a malformed json.Number.
func inspectNumber(part reflect.Value) (found []defect, descend bool) {
	isNumber := part.CanFloat() || part.Type() == reflect.TypeFor[json.Number]()
	if !isNumber || !part.CanInterface() {
		return nil, !checkOf(part.Type()).hasMethod
	}
	if _, err := json.Marshal(part.Interface()); err != nil {
		return []defect{{t: part.Type(), fault: notNumber}}, false
	}
	return nil, false
}
