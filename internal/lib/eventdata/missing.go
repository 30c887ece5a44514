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
	isEmpty := v.IsZero()
	// This comes before the search for a rename, which could take "version" for a number's new name.
	if len(s.fields) > 0 && (hasGap || isEmpty) {
		if err := s.checkSubject(e, isEmpty); err != nil {
			return err
		}
	}
	if hasGap {
		if d := s.findDropped(jsonscan.NewScanner(e.Data)); d != nil {
			return d
		}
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
			value, err := v.FieldByIndexErr(f.Index) // It fails behind an embedded nil pointer.
			if err == nil && (!f.optional && value.IsZero() || f.shape.hasFields && f.shape.hasGap(value)) {
				return true
			}
		}
		return s.hidesData || s.hidden != nil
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

// checkSubject returns an error if e's data is about something else than the struct: it has none of
// the fields although one is required, or it is a misspelt envelope whose data no field receives. A
// payload of an adopted table can look like an envelope, so it passes if the struct describes it.
func (s *shape) checkSubject(e *event.Event, isEmpty bool) error {
	mistake := ""
	if e.Version == 0 {
		mistake = event.Misspelt(e.Data)
	}
	if mistake == "" && !isEmpty {
		return nil
	}
	present := make([]bool, len(s.fields))
	dropsData := false
	for name, value := range jsonscan.Members(e.Data) {
		// In an envelope, each name resembles "version", "metadata" or "data". Only the last is
		// this short.
		isData := mistake != "" && len(name) <= len(`"data"`)+1 && value[0] == '{'
		if i := s.match(name); i >= 0 {
			present[i] = true
		} else if isData {
			dropsData = true
		}
	}
	hasNone := !slices.Contains(present, true)
	switch missing := s.missing(present); {
	case hasNone && mistake != "" && !s.takesRest:
		return fmt.Errorf("%s: a misspelt envelope? %s", s.noneIsPresent(), mistake)
	case dropsData && missing != nil:
		return fmt.Errorf("the field %s is missing: a misspelt envelope? %s", missing[0].Key, mistake)
	case hasNone && isEmpty && missing != nil: // The error names no member, because the data could be a map.
		return fmt.Errorf("%s: follow the publisher's names, or tag the fields omitzero if they are optional; %s", s.noneIsPresent(), turnOff)
	}
	return nil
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

// missing returns the required fields that an object lacks. A field behind an embedded pointer is
// required only if one beside it is present, because the pointer otherwise stays nil.
func (s *shape) missing(present []bool) (fields []*field) {
	for i := range s.fields {
		f := &s.fields[i]
		if !present[i] && !f.optional && (!f.BehindPointer || s.hasSibling(f, present)) {
			fields = append(fields, f)
		}
	}
	return fields
}

// hasSibling reports whether a present field belongs to the struct that declares f.
func (s *shape) hasSibling(f *field, present []bool) bool {
	for i, other := range s.fields {
		if present[i] && slices.Equal(other.Index[:len(other.Index)-1], f.Index[:len(f.Index)-1]) {
			return true
		}
	}
	return false
}
