// Package jsontype finds the data that encoding/json would lose. [Decoding] checks the type of a
// subscription, and [CheckValue] checks a value that is about to be stored. Each type is examined
// only once.
package jsontype

import (
	"fmt"
	"reflect"
	"sync"

	"github.com/outbox/outbox/internal/lib/jsonengine"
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
	// hasUnmarshaler is true at and below a type that decodes itself, where any part may be
	// decodable.
	hasUnmarshaler bool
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

// Check is the result of examining a type, and all types that it leads to.
type Check struct {
	// Refusal is set by [Decoding] if no data at all can be decoded into the outermost type.
	Refusal error

	t       reflect.Type
	layout  layout // set if the type is a struct
	defects []defect

	storesData   bool // whether some part outside of interfaces reaches the JSON
	hasInterface bool
	hasOpaque    bool
}

// Checked is a handler that passes events' data through encoding/json.
type Checked interface {
	DataChecks() []*Check
}

// ChecksOf returns the checks of a handler that is [Checked], and nil for any other.
func ChecksOf[Handler any](h Handler) []*Check {
	if checked, ok := any(h).(Checked); ok {
		return checked.DataChecks()
	}
	return nil
}

// Decoding checks a type into which JSON is decoded.
func Decoding(t reflect.Type) *Check { return checkOf(use{t: t, mode: decode}) }

// Encoding checks a type whose values are encoded.
func Encoding(t reflect.Type) *Check { return checkOf(use{t: t, mode: encode}) }

// checks has a map from reflect.Type to *Check for each mode.
var checks [decode + 1]sync.Map

func checkOf(u use) *Check {
	if c, found := checks[u.mode].Load(u.t); found {
		return c.(*Check)
	}
	c := &Check{t: u.t}
	if u.t.Kind() == reflect.Struct {
		c.layout = layoutOf(u.t)
	}
	c.visit(u, "", map[use]bool{})
	if u.mode == decode {
		c.Refusal = c.refuse()
	}
	checks[u.mode].Store(u.t, c)
	return c
}

// visit examines the part of c's type at path. entered has the types whose own parts were visited.
func (c *Check) visit(u use, path string, entered map[use]bool) {
	if u.hasMethod() {
		c.storesData = true
		for _, d := range u.promotionDefects() {
			c.report(u, d.under(path))
		}
		return
	}
	u.hasUnmarshaler = u.hasUnmarshaler || decodesItself(u.t)
	if refusesJSON(u.t) || u.mode == decode && u.t.Kind() == reflect.Map && !decodesAsKey(u.t.Key()) {
		c.report(u, defect{path, u.t, undecodable})
	}
	switch kind := u.t.Kind(); kind {
	case reflect.Struct:
		c.visitStruct(u, path, entered)
	case reflect.Interface:
		c.hasInterface = true
	case reflect.Pointer, reflect.Slice, reflect.Array, reflect.Map:
		if entered[u] {
			return
		}
		entered[u] = u.t.Name() != "" // Only a named type can contain itself.
		if kind == reflect.Map {
			c.storesData = true // its keys
		}
		if kind != reflect.Pointer {
			path = join(path, element)
		}
		c.visit(u.inner(u.t.Elem(), kind != reflect.Array), path, entered)
	default:
		c.storesData = true
	}
}

func (c *Check) visitStruct(u use, path string, entered map[use]bool) {
	if entered[u] {
		return
	}
	l := layoutOf(u.t)
	switch {
	case len(l.opaque) > 0:
		c.hasOpaque = true
		c.report(u, defect{path, u.t, opaque})
	case l.storesNothing():
		c.report(u, defect{path, u.t, u.whyEmpty()})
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

// report adds a defect that was found in u, unless an unmarshaler can make up for it.
func (c *Check) report(u use, d defect) {
	if d.fault == undecodable && u.hasUnmarshaler {
		return
	}
	c.defects = append(c.defects, d)
}

// whyEmpty returns the fault of a struct of which encoding/json sees no field.
func (u use) whyEmpty() fault {
	switch {
	case !encodesItself(reflect.PointerTo(u.t)):
		return storedEmpty
	case u.mode == decode:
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
	if jsonengine.V2 {
		t = pointee(t)
	}
	key := reflect.Zero(t)
	if jsonengine.V2 && (key.CanFloat() || t.Kind() == reflect.Interface && !refusesJSON(t)) {
		return true
	}
	return t.Kind() == reflect.String || key.CanInt() || key.CanUint() || decodesItself(t)
}

func (c *Check) refuse() error {
	t, hasUnmarshaler := Target(c.t)
	switch {
	case hasUnmarshaler:
	case t.Kind() == reflect.Struct && len(Fields(t)) == 0 && hidesData(t):
		return fmt.Errorf("no field of %s is exported, so encoding/json would leave it empty: %s", t, advice(c.defects))
	case refusesJSON(t) && t.Kind() == reflect.Interface:
		return fmt.Errorf("encoding/json cannot decode into the interface %s: use a concrete type, or Definition.WithCodec", t)
	case refusesJSON(t):
		return fmt.Errorf("encoding/json cannot decode into %s", t)
	}
	return nil
}
