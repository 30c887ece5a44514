package dispatch

import (
	"errors"
	"fmt"
	"reflect"
)

var errMiddleware = errors.New("a middleware does not return a BatchWrapper")

// wrapShared applies the handler that a middleware has returned to the shared transactions of s.
// They never bypass a middleware, because it may select a tenant or check a permission.
func (s *subscription) wrapShared(wrapped Handler) {
	reason := errMiddleware
	switch w := wrapped.(type) {
	case namedHandler: // The middleware does not apply to this subscriber.
		return
	case BatchWrapper:
		if holdsNext(w) {
			s.callShared = w.WrapBatch(s.callShared)
			return
		}
		reason = fmt.Errorf("%T may hide other middleware: it is part of a chain that was passed to Use as one, or has no field with its next handler", w)
	}
	s.shared.logOff(reason)
	s.shared = nil
}

// holdsNext reports whether a field of w is the very handler that its middleware was given. That
// proves that w is not the outermost of a chain, whose WrapBatch would skip the others. Go cannot
// look into a closure, so a handler that is only captured does not count.
func holdsNext(w BatchWrapper) bool {
	wrapper := reflect.Indirect(reflect.ValueOf(w))
	if wrapper.Kind() != reflect.Struct {
		return false
	}
	for _, f := range reflect.VisibleFields(wrapper.Type()) {
		field, err := wrapper.FieldByIndexErr(f.Index)
		if err == nil && field.Kind() == reflect.Interface && !field.IsNil() && field.Elem().Type() == reflect.TypeFor[namedHandler]() {
			return true
		}
	}
	return false
}
