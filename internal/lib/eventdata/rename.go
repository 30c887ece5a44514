package eventdata

import (
	"fmt"
	"slices"

	"github.com/outbox/outbox/internal/lib/jsonscan"
	"github.com/outbox/outbox/internal/lib/jsontype"
	"github.com/outbox/outbox/internal/lib/sanitise"
)

// rename is an object that has as many unknown members as it lacks required fields, and in which
// the value of such a member would fit into such a field. Unequal numbers are no evidence, because
// a struct may read only some members, and either side may have added a field.
type rename struct {
	path   path
	field  *field
	member string // the unknown member's name, or [sanitise.Hidden]
}

func (r *rename) Error() string {
	return fmt.Sprintf("%s (%s) is missing, and the unknown member %s would fit there: "+
		"follow the rename, or tag the field %s omitzero if it is optional; "+
		"for a struct of another module, turn this check off with Definition.WithCodec",
		r.path, r.field.Type, r.member, r.field.Name)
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
	unknown := 0
	for name, value := range jsonscan.Members(object) {
		i := s.match(name)
		if i < 0 {
			unknown++
			continue
		}
		present[i] = true
		if r := s.fields[i].shape.findRename(value); r != nil {
			r.path = append(r.path, step{key: s.fields[i].Key})
			return r
		}
	}
	missing := s.missing(present)
	if len(missing) != unknown {
		return nil
	}

	for _, f := range missing {
		for name, value := range jsonscan.Members(object) {
			if s.match(name) >= 0 || !s.fits(f, value) {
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

// fits reports whether value decodes into f, and gives it content. A value that leaves f empty has
// not been missed by the handler.
func (s *shape) fits(f *field, value []byte) (fits bool) {
	// The field's unmarshaler gets a value that was not meant for it, and need not survive that.
	defer func() { _ = recover() }()
	decoded, err := s.decodeField(f, value)
	v, ok := f.in(decoded)
	return err == nil && ok && value[0] != 'n' && !jsontype.IsEmpty(v)
}
