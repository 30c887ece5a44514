package eventdata

import (
	"bytes"
	"cmp"
	"encoding/json"
	"errors"
	"fmt"
	"reflect"
	"slices"
	"strings"

	"github.com/outbox/outbox/internal/lib/jsonscan"
	"github.com/outbox/outbox/internal/lib/sanitise"
)

// The errors of encoding/json, and of the unmarshalers that it calls, quote values in too many ways
// to filter. So this file never uses their text. It finds the value at fault by decoding the parts
// of the data one by one, and describes it by its path and its type.

// explain describes cause, which is the error of decoding data.
func (s *shape) explain(cause error, data []byte) error {
	if !json.Valid(data) {
		return sanitise.Redacted("the data is not valid JSON", cause)
	}
	var at path
	value := bytes.TrimSpace(data)
	for len(at) < maxSteps {
		next, part, partValue := s.failingPart(value)
		if part == nil {
			break
		}
		at = slices.Insert(at, 0, next)
		s = part
		value = partValue
	}

	text := fmt.Sprintf("%s is %s that does not fit %s", at, describe(value), s.t)
	switch {
	case s.opaque:
		text += mismatchIn(s.decode(value), s.t)
	case len(at) < maxSteps && s.t.Kind() == reflect.Map && value[0] == '{':
		text = fmt.Sprintf("%s has a key that does not fit %s", at, s.t.Key())
	}
	return sanitise.Redacted(text+twiceHint(data), cause)
}

// failingPart returns the first field or element of value that does not decode. part is nil if
// there is none.
func (s *shape) failingPart(value []byte) (at step, part *shape, partValue []byte) {
	if s.element != nil {
		data := jsonscan.NewScanner(value)
		for at := range s.elements(data) {
			element := data.Value()
			// A null makes a pointer nil, and never reaches the unmarshaler of its target.
			isNil := element[0] == 'n' && s.t.Elem().Kind() == reflect.Pointer
			if !isNil && s.element.decode(element) != nil {
				return at, s.element, element
			}
		}
	}
	for name, member := range jsonscan.Members(value) {
		i := s.match(name)
		if i < 0 {
			continue
		}
		f := &s.fields[i]
		if _, err := s.decodeField(f, member); err != nil {
			return step{key: f.Key}, f.shape, member
		}
	}
	return step{}, nil, nil
}

// describe names the JSON type of value.
func describe(value []byte) string {
	byStart := map[byte]string{'"': "a string", '{': "an object", '[': "an array", 't': "a boolean", 'f': "a boolean", 'n': "a null"}
	return cmp.Or(byStart[value[0]], "a number")
}

// mismatchIn returns the detail to append for the error of code that decodes a t itself. It is
// empty unless that code has used encoding/json, and a field did not fit.
func mismatchIn(err error, t reflect.Type) string {
	mismatch, ok := errors.AsType[*json.UnmarshalTypeError](err)
	if !ok || mismatch.Field == "" {
		return ""
	}
	declared := map[string]bool{}
	addFieldNames(declared, t, map[reflect.Type]bool{})
	parts := strings.Split(mismatch.Field, ".") // They include the keys of maps.
	for i, part := range parts {
		if !declared[strings.ToLower(part)] {
			parts[i] = sanitise.Hidden
		}
	}
	return fmt.Sprintf(": %s does not fit %v", strings.Join(parts, "."), mismatch.Type)
}

// addFieldNames adds the names of all struct fields that t leads to, in lower case.
func addFieldNames(names map[string]bool, t reflect.Type, seen map[reflect.Type]bool) {
	if seen[t] {
		return
	}
	seen[t] = true
	switch t.Kind() {
	case reflect.Pointer, reflect.Slice, reflect.Array, reflect.Map:
		addFieldNames(names, t.Elem(), seen)
	case reflect.Struct:
		for field := range t.Fields() {
			tagged, _, _ := strings.Cut(field.Tag.Get("json"), ",")
			names[strings.ToLower(tagged)] = true
			names[strings.ToLower(field.Name)] = true
			addFieldNames(names, field.Type, seen)
		}
	}
}

// twiceHint returns the cause to append for data that was encoded twice, and otherwise "".
func twiceHint(data []byte) string {
	if EncodedTwice(data) {
		return ": the publisher has encoded the data as JSON twice"
	}
	return ""
}

// MayBeEncodedTwice is a pre-check for [EncodedTwice] that is cheap enough for every event.
func MayBeEncodedTwice(data []byte) bool {
	return len(data) > 1 && data[0] == '"' && (data[1] == '{' || data[1] == '[')
}

// EncodedTwice reports whether data is a string that holds a JSON object or array.
func EncodedTwice(data []byte) bool {
	if !MayBeEncodedTwice(data) {
		return false
	}
	var text string
	err := json.Unmarshal(data, &text)
	return err == nil && json.Valid([]byte(text))
}
