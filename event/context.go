package event

import (
	"context"

	"github.com/google/uuid"
)

type contextKey struct{}

// links is what an event published with the context is linked to. It is one value, so the innermost
// With… call wins, whichever it is. Until a With… call sets something, the context carries the
// event itself, which is cheaper.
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
			event: v, correlation: v.Metadata.CorrelationID, causation: v.PublicID,
			traceParent: v.Metadata.TraceParent, traceState: v.Metadata.TraceState,
		}
	case links:
		return v
	}
	return links{}
}

// NewContext returns a context that carries the event being handled. The worker does this for every
// handler, so that the events that it publishes name their cause. It replaces what With… calls have
// set before.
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

// WithCorrelationID returns a context whose published events have this metadata.correlation_id: the
// workflow or request that they belong to. "" removes it.
func WithCorrelationID(ctx context.Context, id string) context.Context {
	l := linksOf(ctx)
	l.correlation = id
	return context.WithValue(ctx, contextKey{}, l)
}

// CorrelationID returns the correlation id for events published with ctx: the one set by
// [WithCorrelationID], else that of the event being handled, else "".
func CorrelationID(ctx context.Context) string {
	return linksOf(ctx).correlation
}

// WithCausationID returns a context whose published events have this metadata.causation_id. It is
// for causes that are not events of this outbox. The nil UUID removes it.
func WithCausationID(ctx context.Context, id uuid.UUID) context.Context {
	l := linksOf(ctx)
	l.causation = id
	return context.WithValue(ctx, contextKey{}, l)
}

// CausationID returns the causation id for events published with ctx: the one set by
// [WithCausationID], else the public id of the event being handled, else "".
func CausationID(ctx context.Context) string {
	id := linksOf(ctx).causation
	if id == uuid.Nil {
		return ""
	}
	return id.String()
}

// WithTraceParent returns a context whose published events have this metadata.traceparent (W3C
// Trace Context), unless the context has a span of OpenTelemetry. "" removes it.
func WithTraceParent(ctx context.Context, traceParent string) context.Context {
	l := linksOf(ctx)
	l.traceParent = traceParent
	l.traceState = ""
	return context.WithValue(ctx, contextKey{}, l)
}

// TraceParent returns the trace context for events published with ctx: that of [WithTraceParent],
// else that of the event being handled, else "".
func TraceParent(ctx context.Context) string {
	return linksOf(ctx).traceParent
}

// TraceState returns the tracestate that belongs to [TraceParent].
func TraceState(ctx context.Context) string {
	return linksOf(ctx).traceState
}
