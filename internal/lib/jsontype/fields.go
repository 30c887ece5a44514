package jsontype

import (
	"cmp"
	"reflect"
	"slices"
	"strings"
)

// Field is a field of a struct, or of a struct that it embeds. Index leads there from the outermost
// struct.
type Field struct {
	reflect.StructField
	// Key is the name of the JSON member.
	Key string
	// Options are the parts of the tag after the name, such as omitempty.
	Options []string
	// BehindPointer is true inside an embedded pointer, whose fields are omitted when it is nil.
	BehindPointer bool
	// TakesRest is true for a map of the members that no other field takes.
	TakesRest bool

	role   role
	tagged bool         // whether the tag gives the key
	owner  reflect.Type // the struct that declares the field
}

// role says what encoding/json does with a field.
type role uint8

const (
	member   role = iota // it is stored under its key
	embedded             // its fields count as those of the outer struct
	private              // it is skipped
)

// Fields returns the fields of the struct t to which encoding/json gives a key, in the order of
// their declaration. Several can have the same key.
func Fields(t reflect.Type) []Field {
	return slices.DeleteFunc(allFields(t), func(f Field) bool { return f.role != member })
}

// allFields returns the fields of the struct t in every role, except those that are tagged "-".
func allFields(t reflect.Type) []Field { return appendFields(nil, t, Field{}, nil) }

// appendFields appends the fields of t, which is the type of the embedded field parent. ancestors
// stop the recursion if a struct embeds itself.
func appendFields(list []Field, t reflect.Type, parent Field, ancestors []reflect.Type) []Field {
	if slices.Contains(ancestors, t) {
		return list
	}
	ancestors = append(ancestors, t)
	list = slices.Grow(list, t.NumField())
	for declared := range t.Fields() {
		tag := declared.Tag.Get("json")
		if tag == "-" {
			continue
		}
		name, options, _ := strings.Cut(tag, ",")
		declared.Index = slices.Concat(parent.Index, declared.Index)
		f := Field{
			StructField:   declared,
			Key:           cmp.Or(name, declared.Name),
			Options:       strings.Split(options, ","),
			BehindPointer: parent.BehindPointer,
			tagged:        name != "",
			owner:         t,
		}

		// An embedded struct counts even if its type is unexported, because its fields may be
		// exported.
		inner := pointee(f.Type)
		inlined := f.IsExported() && tag == ",embed"
		embedsStruct := (f.Anonymous || inlined) && inner.Kind() == reflect.Struct
		switch {
		case embedsStruct && name == "":
			f.role = embedded
			f.BehindPointer = f.BehindPointer || inner != f.Type
		case !embedsStruct && !f.IsExported():
			f.role = private
		default:
			f.TakesRest = inlined
		}
		list = append(list, f)
		if f.role == embedded {
			list = appendFields(list, inner, f, ancestors)
		}
	}
	return list
}

// pointee returns the type that t points to, or t if it is not a pointer.
func pointee(t reflect.Type) reflect.Type {
	if t.Kind() == reflect.Pointer {
		return t.Elem()
	}
	return t
}

// contains reports whether inner is a field of the embedded struct f.
func (f Field) contains(inner Field) bool {
	return len(inner.Index) > len(f.Index) && slices.Equal(inner.Index[:len(f.Index)], f.Index)
}

// yieldsTo reports whether encoding/json gives the key of f to other instead. The outer field wins,
// and then the tagged one.
func (f Field) yieldsTo(other Field) bool {
	if !f.sharesKeyWith(other) {
		return false
	}
	if len(other.Index) == len(f.Index) {
		return other.tagged && !f.tagged
	}
	return len(other.Index) < len(f.Index)
}

// collidesWith reports whether two fields have an equal claim to a key, so that neither gets it.
func (f Field) collidesWith(other Field) bool {
	return f.sharesKeyWith(other) && !f.yieldsTo(other) && !other.yieldsTo(f)
}

func (f Field) sharesKeyWith(other Field) bool {
	return other.role == member && other.Key == f.Key && !slices.Equal(other.Index, f.Index)
}
