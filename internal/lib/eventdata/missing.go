package eventdata

import (
	"fmt"
	"reflect"
	"slices"
	"strings"

	"github.com/outbox/outbox/event"
	"github.com/outbox/outbox/internal/lib/jsonscan"
)

// checkFields returns an error if a field of v is zero only because e's data has its value in
// another place, or is about something else. v points to the value that was decoded from e.
//
// Most data is not read again, because allKnown says that each member has found a field, or because
// it sets every field. Other data is scanned, but not decoded.
func (s *shape) checkFields(v reflect.Value, e *event.Event, allKnown bool) error {
	v = indirect(v)
	if !s.hasFields || !v.IsValid() { // The handler can tell a nil pointer from an empty struct.
		return nil
	}
	hasGap := !allKnown && s.hasGap(v)
	isEmpty := len(s.fields) > 0 && v.IsZero()
	if !hasGap && !isEmpty {
		return nil
	}

	// This comes before the search for a rename, which could take "version" for a number's new name.
	if e.Version == 0 && len(s.fields) > 0 {
		if err := s.checkEnvelope(e.Data); err != nil {
			return err
		}
	}
	if hasGap {
		if r := s.findRename(e.Data); r != nil {
			return r
		}
	}
	if isEmpty {
		return s.checkAnyField(e.Data)
	}
	return nil
}

// indirect follows pointers. It returns the zero Value if one of them is nil.
func indirect(v reflect.Value) reflect.Value {
	for v.Kind() == reflect.Pointer {
		v = v.Elem()
	}
	return v
}

// hasGap reports whether v may hold a required field that is zero, as a missing one would be.
func (s *shape) hasGap(v reflect.Value) bool {
	v = indirect(v)
	switch v.Kind() {
	case reflect.Struct:
		for i := range s.fields {
			f := &s.fields[i]
			value, ok := f.in(v)
			if ok && (!f.optional && value.IsZero() || f.shape.hasFields && f.shape.hasGap(value)) {
				return true
			}
		}
	case reflect.Slice, reflect.Array:
		for i := range v.Len() {
			if s.element.hasFields && s.element.hasGap(v.Index(i)) {
				return true
			}
		}
	case reflect.Map:
		return v.Len() > 0 // Reflection would copy each value, which costs more than the scan.
	}
	return false
}

// checkEnvelope returns an error if payload is a misspelt envelope, whose data no field receives. A
// payload of an adopted table can look the same, so it passes if the struct describes it.
func (s *shape) checkEnvelope(payload []byte) error {
	mistake := event.Misspelt(payload)
	if mistake == "" {
		return nil
	}
	present := make([]bool, len(s.fields))
	dropsData := false
	for name, value := range jsonscan.Members(payload) {
		// Each name resembles "version", "metadata" or "data", and only the last is this short.
		isData := len(name) <= len(`"data"`)+1 && value[0] == '{'
		if i := s.match(name); i >= 0 {
			present[i] = true
		} else if isData {
			dropsData = true
		}
	}
	switch missing := s.missing(present); {
	case !slices.Contains(present, true) && !s.takesRest:
		return fmt.Errorf("%s: a misspelt envelope? %s", s.noneIsPresent(), mistake)
	case dropsData && missing != nil:
		return fmt.Errorf("the field %s is missing: a misspelt envelope? %s", missing[0].Key, mistake)
	}
	return nil
}

// checkAnyField returns an error if data has none of the struct's fields, although one of them is
// required. It names no member, because the data could be a map.
func (s *shape) checkAnyField(data []byte) error {
	if s.missing(make([]bool, len(s.fields))) == nil {
		return nil
	}
	for name := range jsonscan.Members(data) {
		if s.match(name) >= 0 {
			return nil
		}
	}
	return fmt.Errorf("%s: tag them omitzero if they are optional", s.noneIsPresent())
}

func (s *shape) noneIsPresent() string {
	const maxKeys = 10
	var keys []string
	for _, f := range s.fields[:min(len(s.fields), maxKeys)] {
		keys = append(keys, f.Key)
	}
	if len(s.fields) > maxKeys {
		keys = append(keys, "…")
	}
	return fmt.Sprintf("none of the expected fields (%s) is present", strings.Join(keys, ", "))
}

// missing returns the required fields that an object lacks. The fields behind an embedded pointer
// are required only if one of them is present, because the pointer otherwise stays nil.
func (s *shape) missing(present []bool) (fields []*field) {
	for i := range s.fields {
		f := &s.fields[i]
		if !present[i] && !f.optional && (f.pointer == nil || s.fills(f.pointer, present)) {
			fields = append(fields, f)
		}
	}
	return fields
}

// fills reports whether a present field lies behind the embedded pointer with the given index.
func (s *shape) fills(pointer []int, present []bool) bool {
	for i := range s.fields {
		index := s.fields[i].Index
		if present[i] && len(index) > len(pointer) && slices.Equal(index[:len(pointer)], pointer) {
			return true
		}
	}
	return false
}
