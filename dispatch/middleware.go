package dispatch

import (
	"errors"
	"fmt"
	"reflect"
	"slices"
)

var errMiddleware = errors.New("a middleware does not return a BatchWrapper")

// applyMiddleware wraps the single calls, the batches and the shared transactions of s.
func (s *subscription) applyMiddleware(middleware []Middleware) {
	for _, m := range slices.Backward(middleware) {
		crashed := new(crashes)
		wrapped := m(namedHandler{crashed.watch(s.handler), s.name})
		skipped := whySkipped(wrapped)
		wrapper, wraps := wrapped.(BatchWrapper)
		s.handler = crashed.report(wrapped)

		// No call skips a middleware, which may select a tenant or check a permission.
		if skipped != nil && s.shared != nil {
			s.shared.logOff(skipped)
			s.shared = nil
		}
		if skipped != nil && s.batch != nil {
			s.warnOfBatches(skipped)
			s.batch = nil
		}

		if wraps && s.batch != nil {
			s.batch = crashed.reportBatch(isolate(wrapper.WrapBatch(crashed.watchBatch(s.batch))))
		}
		if wraps && s.shared != nil { // Only its commit delivers events, so no crash can be hidden.
			s.callShared = isolate(wrapper.WrapBatch(s.callShared))
		}
	}
}

// warnOfBatches logs, once per subscriber, that a middleware cannot wrap its batches.
func (s *subscription) warnOfBatches(reason error) {
	_, logged := s.d.batchWarnings.LoadOrStore(s.name, true)
	if !logged {
		s.d.cfg.Log.Warn().Str("subscriber", s.d.logName(s.name)).Str("reason", reason.Error()).
			Msg("batches_off: the handler gets single events, which is slower; to get batches back, let each middleware return an outbox.BatchWrapper, and pass each to Use separately")
	}
}

// whySkipped returns why a call for several events may skip the middleware that has returned
// wrapped, or nil if it cannot.
func whySkipped(wrapped Handler) error {
	switch w := wrapped.(type) {
	case namedHandler: // The middleware does not apply to this subscriber.
		return nil
	case BatchWrapper:
		if holdsNext(w) {
			return nil
		}
		return fmt.Errorf("%T may hide other middleware: it is part of a chain that was passed to Use as one, or has no field with its next handler", w)
	}
	return errMiddleware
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
