package event

import (
	"context"

	"github.com/google/uuid"
)

type contextKey struct{}

// links holds the metadata that events inherit from the context they are published with.
//
// All of it is stored under one context key, so the innermost call of [NewContext] or a With
// function wins. NewContext stores the bare *Event instead, which is cheaper, and linksOf converts
// it.
type links struct {
	event       *Event
	correlation string
	causation   uuid.UUID
	traceParent string
	traceState  string
}

func linksOf(ctx context.Context) links {
	switch v := ctx.Value(contextKey{}).(type) {
	case *Event:
		return links{
			event:       v,
			correlation: v.Metadata.CorrelationID,
			causation:   v.PublicID,
			traceParent: v.Metadata.TraceParent,
			traceState:  v.Metadata.TraceState,
		}
	case links:
		return v
	}
	return links{}
}

// NewContext returns a context that carries e as the event being handled. The worker calls it for
// each delivery, so that events published by the handler record e as their cause. It overrides any
// correlation id and causation id set earlier.
func NewContext(ctx context.Context, e *Event) context.Context {
	if e == nil {
		return context.WithValue(ctx, contextKey{}, links{})
	}
	return context.WithValue(ctx, contextKey{}, e)
}

// FromContext returns the event being handled, if the context comes from a handler.
func FromContext(ctx context.Context) (*Event, bool) {
	e := linksOf(ctx).event
	return e, e != nil
}

// WithCorrelationID returns a context that sets metadata.correlation_id on the events published
// with it. The id identifies their workflow or request. An empty id removes it.
func WithCorrelationID(ctx context.Context, id string) context.Context {
	l := linksOf(ctx)
	l.correlation = id
	return context.WithValue(ctx, contextKey{}, l)
}

// CorrelationID returns the correlation id for events published with ctx. It is the id set by
// [WithCorrelationID], or else the correlation id of the event being handled, or else "".
func CorrelationID(ctx context.Context) string {
	return linksOf(ctx).correlation
}

// WithCausationID returns a context that sets metadata.causation_id on the events published with
// it. Use it for causes that are not events of this outbox. The nil UUID removes the cause.
func WithCausationID(ctx context.Context, id uuid.UUID) context.Context {
	l := linksOf(ctx)
	l.causation = id
	return context.WithValue(ctx, contextKey{}, l)
}

// CausationID returns the causation id for events published with ctx. It is the id set by
// [WithCausationID], or else the public id of the event being handled, or else "".
func CausationID(ctx context.Context) string {
	id := linksOf(ctx).causation
	if id == uuid.Nil {
		return ""
	}
	return id.String()
}

// TraceParent returns the trace context for events published with ctx. It is that of the event
// being handled, or else "".
func TraceParent(ctx context.Context) string {
	return linksOf(ctx).traceParent
}

// TraceState returns the tracestate that belongs to [TraceParent].
func TraceState(ctx context.Context) string {
	return linksOf(ctx).traceState
}
