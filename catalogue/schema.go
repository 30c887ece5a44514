package catalogue

import (
	"cmp"
	"encoding"
	"encoding/json"
	"reflect"
	"slices"
	"strings"
	"time"

	"github.com/google/uuid"
)

// schema is a JSON Schema: what encoding/json writes of a Go type.
type schema struct {
	Type            kinds              `json:"type,omitempty"` // none: anything
	Format          string             `json:"format,omitempty"`
	ContentEncoding string             `json:"contentEncoding,omitempty"`
	Description     string             `json:"description,omitempty"`
	Properties      map[string]*schema `json:"properties,omitempty"`
	Required        []string           `json:"required,omitempty"` // sorted
	Items           *schema            `json:"items,omitempty"`
	Values          *schema            `json:"additionalProperties,omitempty"` // of a map

	// Only files of other tools have these.
	closed bool              // it forbids further fields
	rules  map[string]string // keywords that [Check] does not understand, with hashes of their values
}

// kinds are the types that a value can have. A single one is written as a text.
type kinds []string

const null = "null"

func (k kinds) MarshalJSON() ([]byte, error) {
	if len(k) == 1 {
		return json.Marshal(k[0])
	}
	return json.Marshal([]string(k))
}

func (k *kinds) UnmarshalJSON(text []byte) error {
	if text[0] == '"' {
		*k = make(kinds, 1)
		return json.Unmarshal(text, &(*k)[0])
	}
	return json.Unmarshal(text, (*[]string)(k))
}

// schemaOf describes a type that is inside of others.
func schemaOf(t reflect.Type, above []reflect.Type) *schema {
	if t.Kind() == reflect.Pointer {
		return schemaOf(t.Elem(), above).orNull()
	}
	if s := marshalsItself(t); s != nil {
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
	default:
		s.Type = kinds{"integer"}
	}
	if slices.Contains(above, t) {
		s.Description = t.Name() + ", as above"
		return s
	}
	above = append(slices.Clip(above), t)
	switch t.Kind() {
	case reflect.Struct:
		s.addFields(t, above)
	case reflect.Map:
		s.Values = schemaOf(t.Elem(), above)
		return s.orNull()
	case reflect.Array:
		s.Items = schemaOf(t.Elem(), above)
	case reflect.Slice:
		if t.Elem().Kind() == reflect.Uint8 && marshalsItself(t.Elem()) == nil {
			return (&schema{Type: kinds{"string"}, ContentEncoding: "base64"}).orNull()
		}
		s.Items = schemaOf(t.Elem(), above)
		return s.orNull()
	}
	return s
}

// orNull lets the value be null too, as that of a nil pointer, slice or map is.
func (s *schema) orNull() *schema {
	if len(s.Type) > 0 && !s.canBeNull() {
		s.Type = append(s.Type, null)
	}
	return s
}

func (s *schema) canBeNull() bool { return slices.Contains(s.Type, null) }

// marshalsItself describes a type that has a say in its JSON, such as a time, by what the zero
// value becomes. It returns nil for other types.
func marshalsItself(t reflect.Type) (s *schema) {
	pointer := reflect.PointerTo(t)
	texts := pointer.Implements(reflect.TypeFor[encoding.TextMarshaler]())
	if pointer.Implements(reflect.TypeFor[json.Marshaler]()) || t == reflect.TypeFor[json.Number]() {
		texts = false
	} else if !texts {
		return nil
	}
	s = &schema{}
	if texts {
		s.Type = kinds{"string"}
	}
	defer func() { _ = recover() }() // a zero value may lack what its method needs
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

// addFields adds the fields of a struct by the rules of encoding/json. Those of an embedded struct
// come later: if two have the same name, the outer one counts.
func (s *schema) addFields(t reflect.Type, above []reflect.Type) {
	type part struct {
		reflect.Type
		optional bool // it is behind a pointer
	}
	s.Properties = make(map[string]*schema)
	seen := make(map[reflect.Type]bool)
	for parts := []part{{t, false}}; len(parts) > 0; parts = parts[1:] {
		if seen[parts[0].Type] {
			continue
		}
		seen[parts[0].Type] = true
		for field := range parts[0].Fields() {
			tag := field.Tag.Get("json")
			name, options, _ := strings.Cut(tag, ",")
			inner := field.Type
			pointer := field.Type.Kind() == reflect.Pointer
			if pointer {
				inner = inner.Elem()
			}
			embedded := field.Anonymous && inner.Kind() == reflect.Struct
			switch {
			case tag == "-":
				continue
			case embedded && name == "":
				parts = append(parts, part{inner, parts[0].optional || pointer})
				continue
			case !embedded && !field.IsExported():
				continue
			}
			name = cmp.Or(name, field.Name)
			if s.Properties[name] != nil {
				continue
			}
			f := schemaOf(field.Type, above)
			list := strings.Split(options, ",")
			if slices.Contains(list, "string") && (slices.Contains(f.Type, "integer") || slices.Contains(f.Type, "number") || slices.Contains(f.Type, "boolean")) {
				f.Type[0] = "string"
			}
			s.Properties[name] = f
			if slices.Contains(list, "omitzero") || slices.Contains(list, "omitempty") && canBeEmpty(field.Type) {
				f.Type = slices.DeleteFunc(f.Type, func(kind string) bool { return kind == null })
			} else if !parts[0].optional {
				s.Required = append(s.Required, name)
			}
		}
	}
	slices.Sort(s.Required)
}

// canBeEmpty tells whether omitempty ever leaves out a value of the type.
func canBeEmpty(t reflect.Type) bool {
	return t.Kind() != reflect.Struct && (t.Kind() != reflect.Array || t.Len() == 0)
}
