// Package eventdata decodes an event's data for a typed handler. It refuses the data that
// encoding/json would misread in silence, and its errors name paths and types, but no values.
package eventdata

import (
	"context"
	"errors"
	"fmt"
	"reflect"

	"github.com/outbox/outbox/event"
	"github.com/outbox/outbox/internal/lib/sanitise"
)

// ErrDecode is dispatch.ErrDecode.
var ErrDecode = errors.New("event data does not decode")

// Handler decodes an event's data into a T, and calls a function with it.
type Handler[T any] struct {
	fn      func(context.Context, *event.Event, T) error
	decoder *decoder
	// firstVersionOnly is true if an event of version 2 or later fails.
	firstVersionOnly bool
}

// Unversioned returns the handler for a subscription that names no version. A struct describes one
// version of the data, so if T holds one, the handler reads only version 1.
func Unversioned[T any](fn func(context.Context, *event.Event, T) error) *Handler[T] {
	h := Versioned(fn)
	h.firstVersionOnly = holdsStruct(reflect.TypeFor[T]())
	return h
}

// Versioned returns the handler for a caller that has chosen T by the event's version.
func Versioned[T any](fn func(context.Context, *event.Event, T) error) *Handler[T] {
	return &Handler[T]{fn: fn, decoder: decoderOf(reflect.TypeFor[T]())}
}

// CheckData implements jsontype.Checked.
func (h *Handler[T]) CheckData() error { return h.decoder.refusal }

// Handle implements dispatch.Handler.
func (h *Handler[T]) Handle(ctx context.Context, e *event.Event) error {
	// Subscribe has not seen the check if another handler wraps this one.
	if err := h.CheckData(); err != nil {
		return err
	}
	if h.firstVersionOnly && e.Version > 1 {
		return fmt.Errorf("%w: %s has version %d, but Typed reads %s only from version 1: "+
			"subscribe through a definition with Version, or take a json.RawMessage and check Event.Version",
			ErrDecode, e.Type, e.Version, reflect.TypeFor[T]())
	}

	var data T
	if err := h.decoder.decode(e, reflect.ValueOf(&data)); err != nil {
		return failure(reflect.TypeFor[T](), e, err)
	}
	return h.fn(ctx, e, data)
}

// CodecFailure returns the error for an event that a codec of t has rejected with cause. It wraps
// cause, but leaves out its text, which can quote the data.
func CodecFailure(t reflect.Type, e *event.Event, cause error) error {
	text := fmt.Sprintf("its codec returned a %T", cause) + mismatchIn(cause, t) + twiceHint(e.Data)
	return failure(t, e, sanitise.Redacted(text, cause))
}

func failure(t reflect.Type, e *event.Event, reason error) error {
	return fmt.Errorf("%w into %s (version %d): %w", ErrDecode, t, e.Version, reason)
}
