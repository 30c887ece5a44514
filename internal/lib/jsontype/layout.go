package jsontype

import (
	"reflect"
	"slices"
	"sync"
)

// direction says what encoding/json does with a value, which decides the methods that it calls.
type direction uint8

const (
	encode direction = iota
	decode
)

// layout says what happens to the data of one type. It ignores the types of fields and elements.
type layout struct {
	// hasMethod is true if encoding/json leaves the work to a method of the type.
	hasMethod bool
	// needsPointer is true if that method, or the one that a map's keys use, is a marshaler with a
	// pointer receiver.
	needsPointer bool
	isInterface  bool

	stored  []Field
	skipped []Field // those that can hold data, and are not stored
	// hidesData is true for a struct that can hold data, and stores no field.
	hidesData bool
	defects   []defect
}

func (d direction) layoutOf(t reflect.Type) layout {
	switch m := d.methodOf(t); {
	case m != nil:
		return layout{hasMethod: true, needsPointer: !t.Implements(m.contract), defects: m.replacedFields(t, nil)}
	case t.Kind() == reflect.Map:
		return layout{needsPointer: d.layoutOf(t.Key()).needsPointer}
	case t.Kind() == reflect.Struct:
		return d.layoutOfStruct(t)
	}
	return layout{isInterface: t.Kind() == reflect.Interface}
}

func (d direction) layoutOfStruct(t reflect.Type) (l layout) {
	report := func(f Field, fault fault, lost ...Field) {
		l.defects = append(l.defects, defect{f.Name, f.Type, fault, lost})
	}
	fields := allFields(t)
	for _, f := range fields {
		switch {
		case f.role == embedded || isLock(pointee(f.Type)):
		case f.role == private && f.Tag.Get("protobuf")+f.Tag.Get("protobuf_oneof") != "":
			return layout{defects: []defect{{t: t, fault: opaque}}}
		case d == decode && f.Tag.Get("protobuf_oneof") != "":
			report(f, oneof)
		case f.role == private && (!holdsData(f) || isMessageState(f)):
		case f.role == private:
			l.skipped = append(l.skipped, f)
			if f.Tag.Get("json") != "" { // Without a tag, the field can be a cache or a secret.
				report(f, unexported, f)
			}
		case slices.ContainsFunc(fields, f.yieldsTo):
		case slices.ContainsFunc(fields, f.collidesWith):
			l.skipped = append(l.skipped, f)
			report(f, keyCollides, f)
		default:
			l.stored = append(l.stored, f)
		}
	}

	// A marshaler without an unmarshaler can store even the fields that are tagged "-".
	l.hidesData = l.stored == nil && (l.skipped != nil || t.NumField() > 0 && encode.methodOf(t) != nil)
	if l.hidesData {
		l.defects = slices.Insert(l.defects, 0, defect{"", t, storedEmpty, l.skipped})
		return l
	}
	for _, f := range fields {
		inJSON := f.role == member || slices.ContainsFunc(l.stored, f.contains)
		lost := slices.DeleteFunc(slices.Clone(l.skipped), func(inner Field) bool { return !f.contains(inner) })
		switch {
		case d == decode && inJSON && !f.IsExported() && f.Type.Kind() == reflect.Pointer:
			report(f, unsettable)
		case !inJSON && f.IsExported() && len(lost) > 0:
			report(f, omitted, lost...)
		}
	}
	return l
}

// isMessageState reports whether f is a field that even an empty protobuf message has.
func isMessageState(f Field) bool {
	return IsProtobuf(f.owner) && slices.Contains([]string{"state", "sizeCache", "unknownFields"}, f.Name)
}

// holdsData reports whether a private field is more than a marker, a lock or a part of a lock.
func holdsData(f Field) bool {
	return f.Name != "_" && f.Type.Size() > 0 && !isLock(pointee(f.Type)) && !isLock(f.owner)
}

// isLock reports whether t is a mutex or a similar type of package sync.
func isLock(t reflect.Type) bool {
	return t.PkgPath() == "sync" && t != reflect.TypeFor[sync.Map]()
}

// IsProtobuf reports whether t is the struct of a generated protobuf message.
func IsProtobuf(t reflect.Type) bool {
	_, found := reflect.PointerTo(t).MethodByName("ProtoReflect")
	return found
}

// IsEmpty reports whether v is zero, or is a slice or a map without elements.
func IsEmpty(v reflect.Value) bool {
	return v.IsZero() || (v.Kind() == reflect.Slice || v.Kind() == reflect.Map) && v.Len() == 0
}
