package dispatch

import (
	"context"

	"github.com/outbox/outbox/event"
	"github.com/outbox/outbox/internal/lib/eventdata"
)

// ErrDecode is wrapped by the error that a [Typed] handler returns if it cannot decode an event.
// That error's text names the field's path and type, but never a value. Use errors.As to get the
// error of encoding/json or of an unmarshaler, which can quote one.
var ErrDecode = eventdata.ErrDecode

// Typed returns a handler that decodes the event's JSON data into a T, and then calls fn. Unknown
// members are ignored and missing fields stay zero, so either side can add fields. Besides data
// that does not fit T, these events fail:
//
//   - A field looks renamed: an object at any depth has exactly as many unknown members as it lacks
//     required fields, and one of those members is not empty and would fit into one of those
//     fields. A field is required unless it is a pointer, or is tagged omitempty or omitzero. If T
//     cannot be changed, take a json.RawMessage and decode it yourself, or use
//     outbox.Definition.WithCodec.
//   - T is a struct with a required field, and the data contains none of its fields. Such data
//     usually comes from a misspelt envelope or an event of another type.
//   - The data has a value for a struct whose fields are all unexported.
//   - The version is 2 or later, and T is a struct, or holds structs through pointers, slices,
//     arrays or maps. Subscribe through an outbox.Definition, which knows the type of each version,
//     or take a json.RawMessage and check the version yourself.
//
// The first three checks do not look inside a type that has its own unmarshaler.
//
// A decoding error wraps [ErrDecode] and is retried. During a rolling deploy an old worker can get
// new events, and a new worker then makes the next attempt. A permanent error would turn those
// events into dead letters, and let later events of their aggregates overtake them. The trade-off
// is head-of-line blocking: an event that never decodes blocks its aggregate until its attempts are
// used up. To avoid that, add middleware that wraps ErrDecode in [Permanent].
//
// Subscribe rejects the handler if T can hold no data, or declares a field that encoding/json would
// skip, such as an unexported field with a json tag. Tag such a field json:"-" if fn does not need
// it.
func Typed[T any](fn func(ctx context.Context, e *event.Event, data T) error) Handler {
	if fn == nil {
		return HandlerFunc(nil) // Subscribe rejects a nil handler
	}
	return eventdata.Unversioned(fn)
}
