package eventdata

import (
	"encoding/json"
	"fmt"
	"reflect"
	"slices"

	"github.com/outbox/outbox/internal/lib/jsonscan"
	"github.com/outbox/outbox/internal/lib/sanitise"
)

// rename is an object that lacks a required field, and has an unknown member whose value would fit
// there. Either one alone is a field that only one side has added so far.
type rename struct {
	path   path
	field  *field
	member string // the unknown member's name, or [sanitise.Hidden]
}

func (r *rename) Error() string {
	return fmt.Sprintf("%s (%s) is missing, and the unknown member %s would fit there: "+
		"follow the rename, or tag the field %s omitzero if it is optional", r.path, r.field.Type, r.member, r.field.Name)
}

// findRename returns the first rename in value, which has been decoded without an error, or nil.
func (s *shape) findRename(value []byte) *rename {
	switch {
	case !s.hasFields:
		return nil
	case s.element == nil:
		return s.findRenameInStruct(value)
	}
	for at, element := range s.elements(value) {
		if r := s.element.findRename(element); r != nil {
			r.path = append(r.path, at)
			return r
		}
	}
	return nil
}

func (s *shape) findRenameInStruct(object []byte) *rename {
	present := make([]bool, len(s.fields))
	hasUnknown := false
	for name, value := range jsonscan.Members(object) {
		i := s.match(name)
		if i < 0 {
			hasUnknown = true
			continue
		}
		present[i] = true
		if r := s.fields[i].shape.findRename(value); r != nil {
			r.path = append(r.path, step{key: s.fields[i].Key})
			return r
		}
	}
	if !hasUnknown {
		return nil
	}

	for _, f := range s.missing(present) {
		for name, value := range jsonscan.Members(object) {
			if !f.mayTake(value) || s.match(name) >= 0 || !s.fits(f, value) {
				continue
			}
			r := &rename{path: path{{key: f.Key}}, field: f, member: sanitise.Hidden}
			if slices.Contains(present, true) { // Without a known field, the object could be a map.
				r.member = sanitise.FieldName(jsonscan.Unquote(name))
			}
			return r
		}
	}
	return nil
}

// mayTake reports whether the JSON type of value suits f. It saves most calls of [shape.fits].
func (f *field) mayTake(value []byte) bool {
	kind := f.shape.t.Kind()
	if f.shape.opaque || kind == reflect.Interface {
		return value[0] != 'n'
	}
	switch value[0] {
	case '"': // A []byte is a string in base64.
		return kind == reflect.String || kind == reflect.Slice || slices.Contains(f.Options, "string")
	case '{':
		return kind == reflect.Struct || kind == reflect.Map
	case '[':
		return kind == reflect.Slice || kind == reflect.Array
	case 't':
		return kind == reflect.Bool
	case 'f', 'n':
		return false
	}
	return reflect.Int <= kind && kind <= reflect.Float64 || f.shape.t == reflect.TypeFor[json.Number]()
}

// fits reports whether value decodes into f, and gives it content. A value that leaves f empty has
// not been missed by the handler.
func (s *shape) fits(f *field, value []byte) (fits bool) {
	// The field's unmarshaler gets a value that was not meant for it, and need not survive that.
	defer func() { _ = recover() }()
	decoded, err := s.decodeField(f, value)
	if err != nil {
		return false
	}
	v, ok := f.in(decoded)
	if !ok || v.IsZero() {
		return false
	}
	return v.Kind() != reflect.Slice && v.Kind() != reflect.Map || v.Len() > 0
}
