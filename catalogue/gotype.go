package catalogue

import (
	"encoding/json"
	"reflect"
	"regexp"
	"strings"
)

// anyType is the name of all Go types that hold arbitrary JSON: interfaces and json.RawMessage,
// which also stands for the data of a codec.
const anyType = "any"

// qualifiers matches the parts of a type's name that depend on where it is declared: a package's
// name or path, the number of a local type, and the name of an embedded alias.
var qualifiers = regexp.MustCompile(`[\pL\pN_./~%-]+\.|·\d+|\w+ = `)

// goTypeName returns a name for t that survives a move to another package, and an upgrade of Go.
func goTypeName(t reflect.Type) string {
	if t == reflect.TypeFor[json.RawMessage]() {
		return anyType
	}
	// json.RawMessage is an alias. It can be a type argument of t.
	name := strings.ReplaceAll(t.String(), "jsontext.Value", "json.RawMessage")
	return qualifiers.ReplaceAllString(name, "")
}

// goType describes the Go type behind s, or returns "" if the file does not tell.
func (s *schema) goType() string {
	if s.GoType == "" && len(s.Properties) > 0 {
		return "a plain struct"
	}
	return s.GoType
}

// goTypesDiffer reports whether two schemas may hide a difference behind their Go types.
func goTypesDiffer(a, b *schema) bool {
	return a.goType() != "" && b.goType() != "" && a.goType() != b.goType()
}

// namedFields returns the fields and elements of all messages that have a GoType.
func (d *Document) namedFields() (list []field) {
	for _, e := range d.events() {
		for _, m := range e.versions {
			list = append(list, m.namedFields()...)
		}
	}
	return list
}

func (m *message) namedFields() []field { return field{schema: m.Payload}.appendNamed(nil) }

func (f field) appendNamed(list []field) []field {
	if f.schema == nil {
		return list
	}
	if f.GoType != "" {
		list = append(list, f)
	}
	for _, name := range f.names() {
		list = f.member(name).appendNamed(list)
	}
	for _, element := range f.elements() {
		list = element.appendNamed(list)
	}
	return list
}
