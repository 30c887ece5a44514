package jsontype

import (
	"bytes"
	"encoding/json"
	"errors"
	"fmt"
	"reflect"
	"strings"

	"github.com/outbox/outbox/internal/lib/sanitise"
)

// Marshal encodes data with encoding/json. It returns an error if the type of data, or of a value
// in one of its interfaces, has a part that would not be stored, or if data has invalid UTF-8. The
// errors quote no value and no map key, apart from the texts of the data's own marshalers.
func Marshal(data any) ([]byte, error) {
	v := reflect.ValueOf(data)
	var buffer bytes.Buffer
	encoder := json.NewEncoder(&buffer)
	encoder.SetEscapeHTML(false) // URLs stay readable in the table.
	if err := encoder.Encode(data); err != nil {
		return nil, withoutValues(err, v)
	}
	text := bytes.TrimSuffix(buffer.Bytes(), []byte("\n"))
	defects := losses(v)
	if defects == nil && hasReplacement(text) {
		defects = replacementsIn(text).cause(v)
	}
	return text, refusal(defects)
}

// withoutValues rewords those errors from encoding v that can quote a value or a map key.
func withoutValues(err error, v reflect.Value) error {
	marshaler, ok := errors.AsType[*json.MarshalerError](err)
	if ok && pointee(marshaler.Type) != reflect.TypeFor[json.Number]() { // It has a marshaler too.
		if _, malformed := marshaler.Err.(*json.SyntaxError); malformed {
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
		return nil, !useOf(part).hasMethod()
	}
	if _, err := json.Marshal(part.Interface()); err != nil {
		return []defect{{"", part.Type(), notNumber}}, false
	}
	return nil, false
}

// losses returns the defects of the type of v, or else those of a type in one of its interfaces.
func losses(v reflect.Value) []defect {
	if !v.IsValid() {
		return nil
	}
	if defects := checkOfValue(v).defects; defects != nil {
		return defects
	}
	return search(v, storedFields, func(part reflect.Value) (found []defect, descend bool) {
		if part.Kind() != reflect.Interface {
			return nil, checkOfValue(part).hasInterface
		}
		if part.IsNil() || isScalar(part.Elem()) {
			return nil, false
		}
		return checkOfValue(part.Elem()).defects, true
	})
}

// isScalar saves the lookup of the type for most values of a map[string]any.
func isScalar(v reflect.Value) bool { return v.Kind() == reflect.String || v.CanInt() || v.CanFloat() }
