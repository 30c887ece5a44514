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
	// isOpaque is true if the struct is, or embeds, an opaque protobuf message.
	isOpaque bool
	// defects are those that the position of a field causes, rather than its type.
	defects []defect
}

func layoutOf(t reflect.Type) (l layout) {
	fields := allFields(t)
	for _, f := range fields {
		switch {
		case f.role == embedded || isLock(pointee(f.Type)):
		case f.role == private && f.Tag.Get("protobuf")+f.Tag.Get("protobuf_oneof") != "":
			l.isOpaque = true
		case f.role == private && (!holdsData(f) || isMessageState(f)):
		case f.role == private:
			l.skipped = append(l.skipped, f)
			if f.Tag.Get("json") != "" { // Without a tag, the field can be a cache or a secret.
				l.defects = append(l.defects, defect{f.Name, f.Type, unexported})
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
			l.defects = append(l.defects, defect{f.Name, f.Type, unsettable})
		case !inJSON && f.IsExported() && slices.ContainsFunc(l.skipped, f.contains):
			l.defects = append(l.defects, defect{f.Name, f.Type, omitted})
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
