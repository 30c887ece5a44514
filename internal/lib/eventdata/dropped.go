package eventdata

import (
	"fmt"
	"slices"
	"strings"

	"github.com/outbox/outbox/internal/lib/jsonscan"
	"github.com/outbox/outbox/internal/lib/jsontype"
	"github.com/outbox/outbox/internal/lib/sanitise"
)

const turnOff = "for a struct of another module, turn this check off with Definition.WithCodec"

// dropped is a value in the data that its field has not received.
type dropped struct {
	path   path
	reason string
}

func (d *dropped) Error() string { return fmt.Sprintf("%s %s", d.path, d.reason) }

// findDropped returns the first such value inside the next value of data, or nil. The data must
// have been decoded without an error.
func (s *shape) findDropped(data *jsonscan.Scanner) *dropped {
	switch {
	case !s.hasFields:
		return nil
	case s.element == nil:
		return s.findDroppedInStruct(data)
	}
	for at := range s.elements(data) {
		if d := s.element.findDropped(data); d != nil {
			d.path = append(d.path, at)
			return d
		}
	}
	return nil
}

func (s *shape) findDroppedInStruct(data *jsonscan.Scanner) *dropped {
	object := data.Rest()
	present := make([]bool, len(s.fields))
	unknown := 0
	for name := range data.Names() {
		i := s.match(name)
		if i < 0 {
			if s.hides(name) {
				return &dropped{reason: fmt.Sprintf("(%s) has a value for a field that is not exported: "+
					`export it, add an UnmarshalJSON method, or tag the struct's field json:"-" if the handler does not need it`, s.t)}
			}
			unknown++
			continue
		}
		present[i] = true
		if d := s.fields[i].shape.findDropped(data); d != nil {
			d.path = append(d.path, step{key: s.fields[i].Key})
			return d
		}
	}
	if unknown == 0 {
		return nil
	}
	return s.findRename(object, present, unknown)
}

// hides reports whether the unknown member with the quoted name is meant for an unexported field.
func (s *shape) hides(quoted []byte) bool {
	return s.hidesData || slices.ContainsFunc(s.hidden, func(f jsontype.Field) bool {
		return strings.EqualFold(f.Name, jsonscan.Unquote(quoted))
	})
}

// findRename looks for a rename in an object with unknown members. It must lack exactly as many
// required fields, and the value of such a member must fit into such a field. Unequal numbers are
// no evidence, because a struct may read only some members, and either side may have added a field.
func (s *shape) findRename(object []byte, present []bool, unknown int) *dropped {
	missing := s.missing(present)
	if len(missing) != unknown {
		return nil
	}
	for _, f := range missing {
		for name, value := range jsonscan.Members(object) {
			if s.match(name) >= 0 || !s.fits(f, value) {
				continue
			}
			member := sanitise.Hidden
			if slices.Contains(present, true) { // Without a known field, the object could be a map.
				member = sanitise.FieldName(jsonscan.Unquote(name))
			}
			return &dropped{path{{key: f.Key}}, fmt.Sprintf("(%s) is missing, and the unknown member %s would fit there: "+
				"follow the rename, or tag the field %s omitzero if it is optional; %s", f.Type, member, f.Name, turnOff)}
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
	return err == nil && value[0] != 'n' && !jsontype.IsEmpty(decoded.FieldByIndex(f.Index))
}
