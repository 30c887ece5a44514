package outbox

import (
	"context"

	"github.com/google/uuid"

	"github.com/outbox/outbox/event"
)

// WithCorrelationID returns a context that sets the correlation id of the events published with it.
// The id identifies the workflow or request that the events belong to. A handler's context inherits
// it from the event being handled, except in [BatchHandler].HandleBatch, which has no single event.
// An empty id removes it.
//
// A handler reads the id from e.Metadata.CorrelationID, and sinks send it as the CloudEvents
// attribute correlationid. If clients can choose the id, validate it first: its length is not
// limited, and [Publish] rejects an id that is not valid UTF-8.
func WithCorrelationID(ctx context.Context, id string) context.Context {
	return event.WithCorrelationID(ctx, id)
}

// CorrelationID returns the correlation id for events published with ctx. It is the id set by
// [WithCorrelationID], or else the correlation id of the event being handled, or else "".
func CorrelationID(ctx context.Context) string { return event.CorrelationID(ctx) }

// WithCausationID returns a context that records id as the cause of the events published with it. A
// handler needs it only if the cause is not the event being handled. The nil UUID removes the
// cause.
func WithCausationID(ctx context.Context, id uuid.UUID) context.Context {
	return event.WithCausationID(ctx, id)
}

// CausationID returns the causation id for events published with ctx. It is the id set by
// [WithCausationID], or else the public id of the event being handled, or else "".
func CausationID(ctx context.Context) string { return event.CausationID(ctx) }

// EventFromContext returns the event being handled, if ctx comes from a handler.
func EventFromContext(ctx context.Context) (*Event, bool) { return event.FromContext(ctx) }

type attributesKey struct{}

// WithAttribute returns a context that adds an attribute to the events published with it. See
// [Message.WithAttribute]. A handler's context does not inherit the attributes of the event being
// handled. It inherits those of the context of [Worker.Run], but not those of [Worker.Drain].
func WithAttribute(ctx context.Context, name, value string) context.Context {
	return context.WithValue(ctx, attributesKey{}, AttributesFromContext(ctx).With(name, value))
}

// AttributesFromContext returns the attributes that [WithAttribute] has set in ctx.
func AttributesFromContext(ctx context.Context) Attributes {
	attributes, _ := ctx.Value(attributesKey{}).(Attributes)
	return attributes
}

// withoutValues has only the deadline, the cancellation and the cause of a context.
type withoutValues struct{ context.Context }

// Value answers only [context.Cause], whose key is the one that [context.WithoutCancel] hides.
func (c withoutValues) Value(key any) any {
	if context.WithoutCancel(c.Context).Value(key) != nil {
		return nil
	}
	return c.Context.Value(key)
}
