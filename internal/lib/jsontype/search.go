package jsontype

import (
	"reflect"
	"slices"
)

// inspector returns the defects of one part of a value. If there are none, descend says whether the
// parts inside that one need inspecting.
type inspector func(part reflect.Value) (found []defect, descend bool)

// maxDepth ends a search in a cycle, which encoding/json can omit because of an IsZero method.
const maxDepth = 10_000

// search returns the first defects that inspect finds in v. fields selects the fields of a struct.
func search(v reflect.Value, fields func(reflect.Value) []Field, inspect inspector) []defect {
	var visit func(name string, v reflect.Value, depth int) bool
	var found []defect
	// visit reports whether the search has ended.
	visit = func(name string, v reflect.Value, depth int) (ended bool) {
		if !v.IsValid() { // It is behind a nil pointer.
			return false
		}
		defects, descend := inspect(v)
		found = defects
		ended = len(found) > 0 || depth > maxDepth
		switch kind := v.Kind(); {
		case ended || !descend:
		case kind == reflect.Pointer || kind == reflect.Interface:
			ended = visit("", v.Elem(), depth+1)
		case kind == reflect.Struct:
			ended = slices.ContainsFunc(fields(v), func(f Field) bool {
				part, _ := v.FieldByIndexErr(f.Index) // The part is invalid after an error.
				return visit(f.Name, part, depth+1)
			})
		case kind == reflect.Slice || kind == reflect.Array:
			for i := 0; !ended && i < v.Len(); i++ {
				ended = visit(element, v.Index(i), depth+1)
			}
		case kind == reflect.Map:
			for entries := v.MapRange(); !ended && entries.Next(); {
				ended = visit(element, entries.Value(), depth+1)
			}
		}
		for i, d := range found {
			found[i] = d.under(name)
		}
		return ended
	}
	visit("", v, 0)
	return found
}

// storedFields returns the fields of the struct v that encoding/json stores.
func storedFields(v reflect.Value) []Field { return checkOf(v.Type()).stored }
