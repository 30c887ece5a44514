package jsontype

import (
	"fmt"
	"reflect"
	"slices"

	"github.com/rs/zerolog"
)

// CheckValue checks data, which encoding/json has encoded without an error. It returns an error if
// data contains an opaque protobuf message, or if it is not zero and nothing of it was stored. It
// warns of any other loss, as [Check.Warn] does.
func CheckValue(log *zerolog.Logger, eventType string, data reflect.Value) error {
	if !data.IsValid() {
		return nil
	}
	w := walk{defects: slices.Clip(Encoding(data.Type()).defects)}
	w.visit(data, 0)
	if w.opaque != nil {
		return fmt.Errorf("%s: %s", describe(w.opaque), advice(w.opaque))
	}
	if !w.stored && slices.ContainsFunc(w.emptied, hasSkippedData) {
		return fmt.Errorf("nothing of the value would be stored: %s: %s", describe(w.defects), advice(w.defects))
	}
	warn(log, eventType, data.Type(), w.defects)
	return nil
}

// walk visits those parts of a value whose type alone does not decide the result.
type walk struct {
	path    []string
	defects []defect // of the type, and of the types in its interfaces
	opaque  []defect // the first opaque protobuf message
	stored  bool     // whether some part has reached the JSON
	tooDeep bool
	// emptied has the structs that became {}. Their fields are read only if nothing was stored,
	// because other goroutines may be writing to them.
	emptied []reflect.Value
}

// maxDepth ends the walk in a cycle that encoding/json has omitted because of an IsZero method.
const maxDepth = 10_000

func (w *walk) visit(v reflect.Value, depth int) {
	if depth > maxDepth {
		w.tooDeep = true
	}
	if w.tooDeep || w.opaque != nil {
		return
	}
	if v.Kind() == reflect.Interface && (v.IsNil() || isScalar(v.Elem())) {
		w.stored = true
		return
	}
	c := checkOfValue(v)
	w.stored = w.stored || c.storesData
	if w.stored && !c.hasInterface && !c.hasOpaque {
		return
	}

	switch v.Kind() {
	case reflect.Struct:
		w.visitStruct(v, c.layout, depth)
	case reflect.Pointer:
		if !v.IsNil() {
			w.visit(v.Elem(), depth+1)
		}
	case reflect.Interface:
		w.addLosses(checkOfValue(v.Elem()))
		w.visit(v.Elem(), depth+1)
	case reflect.Slice, reflect.Array:
		for i := range v.Len() {
			w.visitPart(element, v.Index(i), depth)
		}
	case reflect.Map:
		entries := v.MapRange()
		for entries.Next() {
			w.visitPart(element, entries.Value(), depth)
		}
	}
}

func (w *walk) visitStruct(v reflect.Value, l layout, depth int) {
	for _, f := range l.opaque {
		if f.in(v).IsValid() {
			w.opaque = []defect{{w.position(), f.owner, opaque}}
			return
		}
	}
	if l.storesNothing() {
		w.emptied = append(w.emptied, v)
	}
	for _, f := range l.stored {
		if part := f.in(v); part.IsValid() {
			w.visitPart(f.Name, part, depth)
		}
	}
}

func (w *walk) visitPart(name string, v reflect.Value, depth int) {
	w.path = append(w.path, name)
	w.visit(v, depth+1)
	w.path = w.path[:len(w.path)-1]
}

func (w *walk) position() (path string) {
	for _, name := range w.path {
		path = join(path, name)
	}
	return path
}

// addLosses adds the defects of a type in an interface. Nothing is ever decoded into that type, so
// only the losses of encoding count.
func (w *walk) addLosses(c *Check) {
	for _, d := range c.defects {
		if d.fault == undecodable || len(w.defects) >= maxNamed {
			continue
		}
		d = d.under(w.position())
		if !slices.Contains(w.defects, d) {
			w.defects = append(w.defects, d)
		}
	}
}

// isScalar saves the lookup of the type for most values of a map[string]any.
func isScalar(v reflect.Value) bool { return v.Kind() == reflect.String || v.CanInt() || v.CanFloat() }

func checkOfValue(v reflect.Value) *Check {
	if v.CanAddr() {
		return checkOf(use{t: v.Type(), mode: encodeAddressable})
	}
	return Encoding(v.Type())
}

// hasSkippedData reports whether the struct v has a field that is neither stored nor zero.
func hasSkippedData(v reflect.Value) bool {
	return slices.ContainsFunc(checkOfValue(v).layout.skipped, func(f Field) bool {
		part := f.in(v)
		return part.IsValid() && !part.IsZero()
	})
}

// in returns the field of the struct v, or an invalid value if it is behind a nil pointer.
func (f Field) in(v reflect.Value) reflect.Value {
	part, _ := v.FieldByIndexErr(f.Index)
	return part
}
