package catalogue

import (
	"crypto/sha256"
	"fmt"
	"slices"
	"strings"
)

// annotations are the keywords of AsyncAPI and JSON Schema that do not affect validation.
var annotations = []string{
	"$comment", "$defs", "$id", "$schema", "definitions", "deprecated", "description",
	"example", "examples", "externaldocs", "summary", "tags", "title",
}

func isAnnotation(keyword string) bool {
	keyword = strings.ToLower(keyword)
	return strings.HasPrefix(keyword, "x-") || slices.Contains(annotations, keyword)
}

// schema adds the keywords of a JSON Schema to s, or to a new schema if s is nil.
func (r *reader) schema(s *schema, at string, value any) *schema {
	if s == nil {
		s = &schema{}
	}
	r.depth++
	r.keywords(s, at, value)
	r.depth--

	size := len(s.Required) + len(s.Type)*len(s.Format+s.ContentEncoding)
	if ok := r.charge(at, 0, size); !ok {
		return s
	}
	slices.Sort(s.Required)
	s.Required = slices.Compact(s.Required)
	return s
}

// keywords merges the keywords of value into s. A schema can also be a boolean, where true allows
// any value and false allows none.
func (r *reader) keywords(s *schema, at string, value any) {
	if allows, ok := value.(bool); ok {
		if !allows {
			r.addRule(s, at, "not", object{})
		}
		return
	}
	members := expect[object](r, at, value, "a schema")
	if inner := members["schema"]; inner != nil { // AsyncAPI's Multi Format Schema Object
		format := r.text(at+"/schemaFormat", members["schemaFormat"])
		if format == "" || strings.Contains(format, "asyncapi") || strings.Contains(format, "openapi") || strings.HasPrefix(format, "application/schema+") {
			r.schema(s, at, inner)
		} else {
			r.addRule(s, at, "schema", members)
		}
		return
	}
	for key, value := range members.sorted() {
		if understood := r.keyword(s, at, key, value); !understood {
			r.addRule(s, at, key, value)
		}
	}
	if members.get("nullable") == true { // a keyword of OpenAPI 3.0
		s.orNull()
	}
}

// keyword applies one keyword to s, and reports whether the fields of s fully represent it. If not,
// the caller records it with addRule.
func (r *reader) keyword(s *schema, parent, key string, value any) bool {
	_, isObject := value.(object)
	switch at := parent + "/" + key; strings.ToLower(key) {
	case "$ref":
		cycle := r.follow(parent, value, func(target any) { r.keywords(s, parent, target) })
		if cycle != "" {
			s.Description = "as above"
			r.addRule(s, parent, key, cycle)
		}
	case "$dynamicref", "$recursiveref":
		r.skip(parent, "only $ref is followed, and not %s", key)
	case "allof":
		for _, part := range r.list(at, value) {
			r.depth++
			r.keywords(s, parent, part)
			r.depth--
		}
	case "anyof", "oneof":
		return r.nullableChoice(s, parent, r.list(at, value))
	case "type":
		return r.types(s, at, value)
	case "nullable":
		expect[bool](r, at, value, "true or false")
	case "format":
		return setOnce(&s.Format, r.text(at, value))
	case "contentencoding":
		return setOnce(&s.ContentEncoding, r.text(at, value))
	case "description":
		s.Description = r.text(at, value)
	case "x-outbox-type":
		s.GoType = r.text(at, value)
	case "properties":
		for name, part := range expect[object](r, at, value, "an object").sorted() {
			r.property(s, at, name, part)
		}
	case "required":
		for _, name := range r.texts(at, value) {
			s.Required = append(s.Required, name)
			r.property(s, at, name, nil)
		}
	case "items":
		if isObject {
			s.Items = r.schema(s.Items, at, value)
		}
		return isObject || value == true
	case "additionalproperties":
		if isObject {
			s.Values = r.schema(s.Values, at, value)
			return true
		}
		fallthrough
	case "unevaluatedproperties":
		s.closed = s.closed || value == false
		return value == true
	default:
		return false
	}
	return true
}

func (r *reader) property(s *schema, at, name string, value any) {
	if s.Properties == nil {
		s.Properties = make(map[string]*schema)
	}
	s.Properties[name] = r.schema(s.Properties[name], at+"/"+name, value)
}

// types reads the keyword "type". It returns false if s already has different types, for example
// from another branch of allOf.
func (r *reader) types(s *schema, at string, value any) bool {
	if one, ok := value.(string); ok {
		value = []any{one}
	}
	var types kinds
	known := make(map[string]bool)
	for _, t := range r.texts(at, value) {
		t = strings.TrimSpace(t)
		if !known[t] {
			types = append(types, t)
			known[t] = true
		}
	}
	if s.Type == nil {
		s.Type = types
	}
	return slices.Equal(s.Type, types)
}

// nullableChoice reads an anyOf or oneOf that consists of one schema and null. It returns false for
// any other choices.
func (r *reader) nullableChoice(s *schema, at string, choices []any) bool {
	i := slices.IndexFunc(choices, func(choice any) bool {
		o, _ := choice.(object)
		return len(o) == 1 && o["type"] == null
	})
	if len(choices) != 2 || i < 0 || s.Type != nil {
		return false
	}
	r.schema(s, at, choices[1-i])
	s.orNull()
	if !s.canBeNull() { // the schema has no list of types to which null could be added
		r.addRule(s, at, "anyOf", null)
	}
	return true
}

// setOnce sets *to if it is empty, and reports whether it now equals value.
func setOnce(to *string, value string) bool {
	if *to == "" {
		*to = value
	}
	return *to == value
}

// addRule records a hash of a keyword that this package does not interpret, so that [Check] can at
// least detect a change. It ignores annotations.
func (r *reader) addRule(s *schema, at, keyword string, value any) {
	if isAnnotation(keyword) {
		return
	}
	if s.rules == nil {
		s.rules = make(map[string]string)
	}
	s.rules[keyword] = hash(s.rules[keyword], r.digest(at, keyword, value))
}

// digest returns a hash of value, including the targets of its references.
func (r *reader) digest(parent, key string, value any) string {
	r.depth++
	defer func() { r.depth-- }()
	at := parent + "/" + key
	var parts []string
	switch typed := value.(type) {
	case object:
		for key, member := range expect[object](r, at, value, "an object").sorted() {
			if _, text := member.(string); text && slices.Contains([]string{"$ref", "$dynamicRef", "$recursiveRef"}, key) {
				cycle := r.follow(at, member, func(target any) { parts = append(parts, r.digest(at, key, target)) })
				parts = append(parts, cycle)
			} else {
				parts = append(parts, key, r.digest(at, key, member))
			}
		}
	case []any:
		for _, element := range r.list(at, typed) {
			parts = append(parts, r.digest(at, "-", element))
		}
		if slices.Contains([]string{"allOf", "anyOf", "enum", "oneOf", "required"}, key) {
			slices.Sort(parts) // their order has no meaning
		}
	default:
		parts = append(parts, r.text(at, fmt.Sprint(value)))
	}
	return hash(append(parts, fmt.Sprintf("%T", value))...)
}

func hash(parts ...string) string {
	sum := sha256.New()
	for _, part := range parts {
		fmt.Fprintf(sum, "%d:%s", len(part), part)
	}
	return string(sum.Sum(nil))
}
