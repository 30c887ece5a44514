package dispatch

import (
	"context"

	"github.com/outbox/outbox/event"
)

// Handler consumes one event. An event is delivered at least once, so Handle must be
// idempotent; deduplicate on [event.Event.PublicID] where it matters.
//
// The context is cancelled at the subscriber's timeout and at shutdown, and it carries the
// event ([event.FromContext]). The worker never abandons a handler that ignores its context:
// see [Dispatcher.Deliver]. All subscribers of an event get the same *Event, at the same
// time: read it, do not change it.
type Handler interface {
	Handle(ctx context.Context, e *event.Event) error
}

// HandlerFunc lets a function be a [Handler].
type HandlerFunc func(ctx context.Context, e *event.Event) error

// Handle calls f.
func (f HandlerFunc) Handle(ctx context.Context, e *event.Event) error { return f(ctx, e) }

// Middleware wraps every subscriber's handler: logging, tracing, metrics. It runs inside the
// subscriber's timeout and panic recovery. It is called once for each subscriber, when the
// first event is dispatched, and not for each event. [SubscriberOf] tells it whose handler next is.
// It sees batches only if it returns a [BatchWrapper].
type Middleware func(next Handler) Handler

// SubscriberOf returns the name of the subscriber whose handler a [Middleware] has been given, ""
// for any other handler.
func SubscriberOf(next Handler) string {
	n, _ := next.(named)
	return n.subscriber
}

// named is a handler as middleware gets it. The name comes with the handler and not with the
// context, since that would cost an allocation for each call.
type named struct {
	Handler
	subscriber string
}
