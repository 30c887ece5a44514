package catalogue

import (
	"cmp"
	"maps"
	"slices"
	"strings"
)

// field is the schema of a value, together with the value's position in an event's data.
type field struct {
	*schema
	path     string // a path such as items[].price, or "" for the root
	optional bool   // whether the field can be absent
}

func (f field) String() string { return cmp.Or(f.path, "the data") }

// names returns the sorted names of an object's fields.
func (s *schema) names() []string { return slices.Sorted(maps.Keys(s.Properties)) }

// member returns a field of an object. Its schema is nil if there is no such field.
func (f field) member(name string) field {
	_, required := slices.BinarySearch(f.Required, name)
	if f.path != "" {
		f.path += "."
	}
	return field{f.Properties[name], f.path + name, !required}
}

// elements returns the items of a list and the values of a map. Their schemas can be nil.
func (f field) elements() [2]field {
	return [2]field{{schema: f.Items, path: f.path + "[]"}, {schema: f.Values, path: f.path + "{}"}}
}

// fields lists the root and all nested fields, with each parent before its children.
func (s *schema) fields() []field { return field{schema: s}.appendDescendants([]field{{schema: s}}) }

func (f field) appendDescendants(list []field) []field {
	for _, name := range f.names() {
		part := f.member(name)
		list = part.appendDescendants(append(list, part))
	}
	for _, element := range f.elements() {
		if element.schema != nil {
			list = element.appendDescendants(list)
		}
	}
	return list
}

// kind describes the type in words, such as "list of string". It ignores whether the value itself
// is nullable. [Check] compares these descriptions.
func (s *schema) kind() string {
	var names []string
	for _, t := range slices.Sorted(slices.Values(s.Type)) {
		if t != null || len(s.Type) == 1 {
			names = append(names, s.kindAs(t))
		}
	}
	if len(names) > 1 {
		return "(" + strings.Join(names, " or ") + ")"
	}
	if len(names) == 0 {
		return s.kindAs("anything")
	}
	return names[0]
}

// kindAs describes the schema for t, which is one of its JSON types.
func (s *schema) kindAs(t string) string {
	switch format := s.Format + s.ContentEncoding; {
	case s.Items != nil && (t == "array" || len(s.Type) == 0):
		return "list of " + s.Items.kindOrNull()
	case s.Values != nil && (t == "object" || len(s.Type) == 0):
		return "map of " + s.Values.kindOrNull()
	case t == "string" && slices.Contains(textFormats, format):
		return format
	case format != "":
		return t + " (" + format + ")"
	}
	return t
}

// textFormats are the formats that [schemaOf] gives to strings.
var textFormats = []string{"date-time", "uuid", "base64"}

func (s *schema) kindOrNull() string {
	if s.canBeNull() {
		return s.kind() + " or null"
	}
	return s.kind()
}

// remarks describes whether the field is optional or nullable.
func (f field) remarks() string {
	switch {
	case f.optional && f.canBeNull():
		return "can be missing or null"
	case f.optional:
		return "can be missing"
	case f.canBeNull():
		return "can be null"
	}
	return ""
}
