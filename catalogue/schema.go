package catalogue

import (
	"cmp"
	"encoding"
	"encoding/json"
	jsonv2 "encoding/json/v2"
	"reflect"
	"slices"
	"time"

	"github.com/google/uuid"

	"github.com/outbox/outbox/internal/lib/jsontype"
)

// schema is the subset of JSON Schema that describes how encoding/json marshals a Go type.
type schema struct {
	Type            kinds              `json:"type,omitempty"` // empty if any type is allowed
	Format          string             `json:"format,omitempty"`
	ContentEncoding string             `json:"contentEncoding,omitempty"`
	Description     string             `json:"description,omitempty"`
	Properties      map[string]*schema `json:"properties,omitempty"`
	Required        []string           `json:"required,omitempty"` // sorted
	Items           *schema            `json:"items,omitempty"`
	Values          *schema            `json:"additionalProperties,omitempty"` // a map's values
	// GoType names the Go type if the other keywords do not describe its JSON. Files of earlier
	// releases lack it. The keyword is not x-go-type, because code generators act on that.
	GoType string `json:"x-outbox-type,omitempty"`

	// The remaining fields are set only by [Parse].

	// closed is true if the schema forbids undeclared fields.
	closed bool
	// rules maps the keywords that [Check] does not interpret to hashes of their values.
	rules map[string]string
}

// kinds lists the JSON types that a value can have. A single type is marshaled as a string.
type kinds []string

const null = "null"

func (k kinds) MarshalJSON() ([]byte, error) {
	if len(k) == 1 {
		return json.Marshal(k[0])
	}
	return json.Marshal([]string(k))
}

// schemaOf returns the schema of t. ancestors are the enclosing types, which stop the recursion if
// a type contains itself.
func schemaOf(t reflect.Type, ancestors []reflect.Type) *schema {
	if t.Kind() == reflect.Pointer {
		return schemaOf(t.Elem(), ancestors).orNull()
	}
	if s := marshalerSchema(t); s != nil {
		if !s.isScalar() {
			s.GoType = goTypeName(t)
		}
		return s
	}
	s := &schema{}
	switch t.Kind() {
	case reflect.Bool:
		s.Type = kinds{"boolean"}
	case reflect.String:
		s.Type = kinds{"string"}
	case reflect.Float32, reflect.Float64:
		s.Type = kinds{"number"}
	case reflect.Struct, reflect.Map:
		s.Type = kinds{"object"}
	case reflect.Slice, reflect.Array:
		s.Type = kinds{"array"}
	case reflect.Interface:
		s.GoType = anyType
	default:
		s.Type = kinds{"integer"}
	}

	if slices.Contains(ancestors, t) {
		s.Description = t.Name() + ", as above"
		return s
	}
	ancestors = append(slices.Clip(ancestors), t)
	switch t.Kind() {
	case reflect.Struct:
		s.addFields(t, ancestors)
	case reflect.Map:
		s.Values = schemaOf(t.Elem(), ancestors)
		return s.orNull()
	case reflect.Array:
		s.Items = schemaOf(t.Elem(), ancestors)
	case reflect.Slice:
		if t.Elem().Kind() == reflect.Uint8 && marshalerSchema(t.Elem()) == nil {
			return (&schema{Type: kinds{"string"}, ContentEncoding: "base64"}).orNull()
		}
		s.Items = schemaOf(t.Elem(), ancestors)
		return s.orNull()
	}
	return s
}

// orNull makes s nullable, as for a pointer, slice or map, and returns s.
func (s *schema) orNull() *schema {
	if len(s.Type) > 0 && !s.canBeNull() {
		s.Type = append(s.Type, null)
	}
	return s
}

func (s *schema) canBeNull() bool { return slices.Contains(s.Type, null) }

func (s *schema) isScalar() bool {
	return len(s.Type) > 0 && s.Type[0] != "object" && s.Type[0] != "array"
}

// marshalerSchema infers the schema of a type with custom marshaling, such as time.Time, by
// marshaling its zero value. It returns nil for other types.
func marshalerSchema(t reflect.Type) (s *schema) {
	pointer := reflect.PointerTo(t)
	marshalsAsText := pointer.Implements(reflect.TypeFor[encoding.TextMarshaler]())
	streams := pointer.Implements(reflect.TypeFor[jsonv2.MarshalerTo]())
	if streams || pointer.Implements(reflect.TypeFor[json.Marshaler]()) || t == reflect.TypeFor[json.Number]() {
		marshalsAsText = false
	} else if !marshalsAsText {
		return nil
	}
	s = &schema{}
	if marshalsAsText {
		s.Type = kinds{"string"}
	}

	defer func() { _ = recover() }() // the method may panic on a zero value
	sample, err := json.Marshal(reflect.New(t).Interface())
	if err != nil {
		return s
	}
	switch sample[0] {
	case '"':
		s.Type = kinds{"string"}
		text := string(sample[1 : len(sample)-1])
		if _, err := time.Parse(time.RFC3339, text); err == nil {
			s.Format = "date-time"
		} else if uuid.Validate(text) == nil {
			s.Format = "uuid"
		}
	case '{':
		s.Type = kinds{"object"}
	case '[':
		s.Type = kinds{"array"}
	case 't', 'f':
		s.Type = kinds{"boolean"}
	case 'n': // null says nothing about other values
	default:
		s.Type = kinds{"number"}
	}
	return s
}

// addFields adds the fields of the struct t by the rules of encoding/json. An outer field hides an
// embedded field with the same name.
func (s *schema) addFields(t reflect.Type, ancestors []reflect.Type) {
	fields := jsontype.Fields(t)
	slices.SortStableFunc(fields, func(a, b jsontype.Field) int { return cmp.Compare(len(a.Index), len(b.Index)) })
	s.Properties = make(map[string]*schema)
	for _, field := range fields {
		if field.TakesRest || s.Properties[field.Key] != nil {
			continue
		}
		f := schemaOf(field.Type, ancestors)
		quotable := slices.Contains(f.Type, "integer") || slices.Contains(f.Type, "number") ||
			slices.Contains(f.Type, "boolean")
		if quotable && slices.Contains(field.Options, "string") {
			f.Type[0] = "string"
		}
		s.Properties[field.Key] = f
		if slices.Contains(field.Options, "omitzero") || slices.Contains(field.Options, "omitempty") && canBeEmpty(field.Type) {
			f.Type = slices.DeleteFunc(f.Type, func(kind string) bool { return kind == null })
		} else if !field.BehindPointer {
			s.Required = append(s.Required, field.Key)
		}
	}
	slices.Sort(s.Required)
}

// canBeEmpty reports whether omitempty can omit a value of the type t.
func canBeEmpty(t reflect.Type) bool {
	return t.Kind() != reflect.Struct && (t.Kind() != reflect.Array || t.Len() == 0)
}
