// Package jsontype refuses the data that encoding/json would lose or alter. [Decoding] checks the
// type of a subscription, and [Marshal] checks a value that is about to be stored. Each type is
// examined only once.
package jsontype

import (
	"fmt"
	"reflect"
	"sync"
)

// mode says what encoding/json does with a value, which decides the methods that it calls.
type mode uint8

const (
	encode mode = iota
	// encodeAddressable applies behind a pointer and in a slice. Only there is a marshaler with a
	// pointer receiver called, such as that of big.Int.
	encodeAddressable
	decode
)

// use is a type in one mode.
type use struct {
	t    reflect.Type
	mode mode
}

// hasMethod reports whether encoding/json leaves the work to a method of the type.
func (u use) hasMethod() bool {
	if u.mode == decode {
		return decodesItself(u.t)
	}
	return encodesItself(u.t) || u.mode == encodeAddressable && encodesItself(reflect.PointerTo(u.t))
}

// inner returns the use of a field or an element of u.
func (u use) inner(t reflect.Type, behindPointer bool) use {
	switch {
	case u.mode == decode:
	case u.t.Kind() == reflect.Map:
		u.mode = encode
	case behindPointer:
		u.mode = encodeAddressable
	}
	u.t = t
	return u
}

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

// Decoding returns an error if t has a part into which no JSON can be decoded.
func Decoding(t reflect.Type) error {
	defects := checkOf(use{t, decode}).defects
	t, _ = Target(t)
	switch {
	case len(defects) == 0:
		return nil
	case defects[0].path != "" || defects[0].t != t:
	case t.Kind() == reflect.Struct && len(Fields(t)) == 0:
		return fmt.Errorf("no field of %s is exported, so encoding/json would leave it empty: %s", t, defects[0].fault.advice())
	case t.Kind() == reflect.Interface:
		return fmt.Errorf("encoding/json cannot decode into the interface %s: use a concrete type, or Definition.WithCodec", t)
	case refusesJSON(t):
		return fmt.Errorf("encoding/json cannot decode into %s", t)
	}
	return refusal(defects)
}

// Encoding returns an error if t has a part that would not be stored.
func Encoding(t reflect.Type) error { return refusal(checkOf(use{t, encode}).defects) }

// check is the result of examining a type, and all types that it leads to.
type check struct {
	stored       []Field // set if the type is a struct
	defects      []defect
	hasInterface bool
}

// checks has a map from reflect.Type to *check for each mode.
var checks [decode + 1]sync.Map

func checkOf(u use) *check {
	if c, found := checks[u.mode].Load(u.t); found {
		return c.(*check)
	}
	c := new(check)
	if u.t.Kind() == reflect.Struct {
		c.stored = layoutOf(u.t).stored
	}
	c.visit(u, "", map[use]bool{})
	checks[u.mode].Store(u.t, c)
	return c
}

// visit examines the part of c's type at path. entered has the types whose own parts were visited.
func (c *check) visit(u use, path string, entered map[use]bool) {
	c.hasInterface = c.hasInterface || u.t.Kind() == reflect.Interface
	if u.hasMethod() {
		for _, d := range u.promotionDefects() {
			c.report(u, d.under(path))
		}
		return
	}
	if refusesJSON(u.t) || u.t.Kind() == reflect.Map && !decodesAsKey(u.t.Key()) {
		c.report(u, defect{path, u.t, undecodable})
	}
	switch kind := u.t.Kind(); kind {
	case reflect.Struct:
		c.visitStruct(u, path, entered)
	case reflect.Pointer, reflect.Slice, reflect.Array, reflect.Map:
		if entered[u] {
			return
		}
		entered[u] = u.t.Name() != "" // Only a named type can contain itself.
		if kind != reflect.Pointer {
			path = join(path, element)
		}
		c.visit(u.inner(u.t.Elem(), kind != reflect.Array), path, entered)
	}
}

func (c *check) visitStruct(u use, path string, entered map[use]bool) {
	if entered[u] {
		return
	}
	l := layoutOf(u.t)
	switch {
	case l.isOpaque:
		c.report(u, defect{path, u.t, opaque})
	case len(l.stored) == 0 && u.t.NumField() > 0 && encodesItself(reflect.PointerTo(u.t)):
		c.report(u, defect{path, u.t, u.whyWithoutMethod()})
	case len(l.stored) == 0 && len(l.skipped) > 0:
		c.report(u, defect{path, u.t, storedEmpty})
	default:
		entered[u] = true
		for _, d := range l.defects {
			c.report(u, d.under(path))
		}
		for _, f := range l.stored {
			c.visit(u.inner(f.Type, f.BehindPointer), join(path, f.Name), entered)
		}
	}
}

// report adds a defect that was found in u. A part that Go cannot decode is no defect for a
// publisher, because it is stored, and a receiver can have another type.
func (c *check) report(u use, d defect) {
	if u.mode == decode || d.fault != undecodable && d.fault != unsettable {
		c.defects = append(c.defects, d)
	}
}

// whyWithoutMethod returns the fault of a struct whose marshaler is of no help in this use.
func (u use) whyWithoutMethod() fault {
	if u.mode == decode {
		return undecodable
	}
	return needsPointer
}

// refusesJSON reports whether only null can be decoded into t, unless it has an unmarshaler.
func refusesJSON(t reflect.Type) bool {
	switch t.Kind() {
	case reflect.Interface:
		return t.NumMethod() > 0
	case reflect.Chan, reflect.Func, reflect.Complex64, reflect.Complex128, reflect.UnsafePointer:
		return true
	}
	return false
}

// decodesAsKey reports whether a map's key of type t can be decoded.
func decodesAsKey(t reflect.Type) bool {
	t = pointee(t)
	key := reflect.Zero(t)
	if key.CanFloat() || t.Kind() == reflect.Interface && !refusesJSON(t) {
		return true
	}
	return t.Kind() == reflect.String || key.CanInt() || key.CanUint() || decodesItself(t)
}
