package jsontype

import (
	"bytes"
	"encoding/json"
	"reflect"
)

// Marshal encodes data with encoding/json. It returns an error if the type of data, or of a value
// in one of its interfaces, has a part that would not be stored.
func Marshal(data any) ([]byte, error) {
	var buffer bytes.Buffer
	encoder := json.NewEncoder(&buffer)
	encoder.SetEscapeHTML(false) // URLs stay readable in the table.
	if err := encoder.Encode(data); err != nil {
		return nil, err
	}
	text := bytes.TrimSuffix(buffer.Bytes(), []byte("\n"))
	return text, refusal(losses(reflect.ValueOf(data)))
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
