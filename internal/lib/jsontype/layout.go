package jsontype

import (
	"reflect"
	"slices"
	"sync"
)

// layout sorts the fields of a struct by what happens to their data.
type layout struct {
	stored  []Field
	skipped []Field // those that can hold data, and are not stored
	opaque  []Field // the private fields of opaque protobuf messages
	// defects are those that the position of a field causes, rather than its type.
	defects []defect
}

// storesNothing reports whether the struct can hold data, but is stored as {}.
func (l layout) storesNothing() bool { return len(l.stored) == 0 && len(l.skipped) > 0 }

func layoutOf(t reflect.Type) (l layout) {
	fields := allFields(t)
	for _, f := range fields {
		switch {
		case f.role == embedded || isLock(pointee(f.Type)):
		case f.role == private && f.Tag.Get("protobuf")+f.Tag.Get("protobuf_oneof") != "":
			l.opaque = append(l.opaque, f)
		case f.role == private:
			if holdsData(f) && !IsProtobuf(f.owner) {
				l.skipped = append(l.skipped, f)
			}
		case slices.ContainsFunc(fields, f.yieldsTo):
		case slices.ContainsFunc(fields, f.collidesWith):
			l.skipped = append(l.skipped, f)
			l.defects = append(l.defects, defect{f.Name, f.Type, keyCollides})
		default:
			l.stored = append(l.stored, f)
		}
	}

	for _, f := range fields {
		inJSON := f.role == member || slices.ContainsFunc(l.stored, f.contains)
		switch {
		case inJSON && !f.IsExported() && f.Type.Kind() == reflect.Pointer:
			l.defects = append(l.defects, defect{f.Name, f.Type, undecodable})
		case !inJSON && f.IsExported() && slices.ContainsFunc(l.skipped, f.contains):
			l.defects = append(l.defects, defect{f.Name, f.Type, omitted})
		}
	}
	return l
}

// hidesData reports whether the struct t can have data in a private field, or behind a marshaler.
func hidesData(t reflect.Type) bool {
	if t.NumField() > 0 && encodesItself(reflect.PointerTo(t)) {
		return true
	}
	return slices.ContainsFunc(allFields(t), func(f Field) bool {
		return f.role == private && holdsData(f) && !isMessageState(f)
	})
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
