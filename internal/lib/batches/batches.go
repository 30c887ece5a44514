// Package batches lets the brokers' sinks tell package dispatch about their batches, without names
// in the API of either.
package batches

import (
	"reflect"
	"slices"

	"github.com/outbox/outbox/event"
)

// Optional is the type of a blank field in a handler whose batches are only an optimisation. Its
// user has not asked for them, so they are turned off if they would skip a middleware.
type Optional struct{}

// AreOptional reports whether h, or a struct that it embeds, has a field of the type [Optional].
func AreOptional[Handler any](h Handler) bool {
	handler := reflect.Indirect(reflect.ValueOf(h))
	if handler.Kind() != reflect.Struct {
		return false
	}
	return slices.ContainsFunc(reflect.VisibleFields(handler.Type()), func(f reflect.StructField) bool {
		return f.Type == reflect.TypeFor[Optional]()
	})
}

// Failure tells dispatch.BatchError.Fail which slice its index refers to. Only Err is recorded as
// the event's error.
type Failure struct {
	Batch []*event.Event
	Err   error
}

func (f Failure) Error() string { return f.Err.Error() }
