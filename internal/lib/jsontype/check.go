// Package jsontype refuses the data that encoding/json would lose or alter. [Marshal] checks a
// value that is about to be stored, and [Decoding] checks the type of a subscription.
package jsontype

import (
	"fmt"
	"reflect"
	"slices"
	"sync"
)

// Checked is a handler that passes events' data through encoding/json.
type Checked interface {
	// CheckData returns an error if a part of the data would not reach the handler.
	CheckData() error
}

// CheckHandler returns the error of a handler that is [Checked], and nil for any other.
func CheckHandler[Handler any](h Handler) error {
	if checked, ok := any(h).(Checked); ok {
		return checked.CheckData()
	}
	return nil
}

// Decoding returns an error if no data can be decoded into t, or if t declares a part for data that
// encoding/json would skip in silence. Other parts fail only for data that has a value for them.
func Decoding(t reflect.Type) error {
	var defects []defect
	decode.walk(t, "", map[reflect.Type]bool{}, func(path string, l layout) {
		for _, d := range l.defects {
			if d.fault != storedEmpty && d.fault != omitted {
				defects = append(defects, d.under(path))
			}
		}
	})

	t, hasUnmarshaler := Target(t)
	l := decode.layoutOf(t)
	switch kind := t.Kind(); {
	case hasUnmarshaler:
	case l.hidesData && slices.ContainsFunc(l.skipped, func(f Field) bool { return f.owner == t }):
		return fmt.Errorf("no field of %s is exported, so encoding/json would leave it empty: %s", t, exportFields)
	case kind == reflect.Interface && t.NumMethod() > 0:
		return fmt.Errorf("encoding/json cannot decode into the interface %s: use a concrete type, or Definition.WithCodec", t)
	case kind == reflect.Chan || kind == reflect.Func:
		return fmt.Errorf("encoding/json cannot decode into %s", t)
	}
	return refusal(defects)
}

// Receivers returns the fields of the struct t that encoding/json fills. hidesData is true if there
// are none, although t can hold data. hidden are the fields of the embedded structs that hide
// theirs.
func Receivers(t reflect.Type) (fields []Field, hidesData bool, hidden []Field) {
	l := decode.layoutOf(t)
	for _, d := range l.defects {
		hidden = append(hidden, d.lost...)
	}
	return l.stored, l.hidesData, hidden
}

// walk calls visit once for t, and for each type that encoding/json reaches from it.
func (d direction) walk(t reflect.Type, path string, seen map[reflect.Type]bool, visit func(path string, l layout)) {
	if seen[t] {
		return
	}
	seen[t] = true
	l := d.layoutOf(t)
	visit(path, l)
	for _, f := range l.stored {
		d.walk(f.Type, join(path, f.Name), seen, visit)
	}
	switch kind := t.Kind(); {
	case l.hasMethod:
	case kind == reflect.Pointer:
		d.walk(t.Elem(), path, seen, visit)
	case kind == reflect.Slice || kind == reflect.Array || kind == reflect.Map:
		d.walk(t.Elem(), join(path, element), seen, visit)
	}
}

// check is what [Marshal] knows about a type.
type check struct {
	layout
	// needsSearch is true if the type leads to a defect, an interface or a marshaler that needs a
	// pointer. Other values are encoded without a look at them.
	needsSearch bool
}

// checks maps a reflect.Type to its *check.
var checks sync.Map

func checkOf(t reflect.Type) *check {
	if c, found := checks.Load(t); found {
		return c.(*check)
	}
	c := &check{layout: encode.layoutOf(t)}
	encode.walk(t, "", map[reflect.Type]bool{}, func(_ string, l layout) {
		c.needsSearch = c.needsSearch || l.defects != nil || l.isInterface || l.needsPointer
	})
	checks.Store(t, c)
	return c
}
