package dispatch

import (
	"context"

	"github.com/outbox/outbox/event"
)

// Handler consumes one event. An event is delivered at least once, so Handle must be
// idempotent; deduplicate on [event.Event.PublicID] where it matters.
//
// The context is cancelled at the subscriber's timeout and at shutdown, and it carries the event
// ([event.FromContext]). The worker never abandons a handler that ignores its context: see
// [Dispatcher.Deliver]. All subscribers share the same *Event concurrently, so a handler must not
// modify it.
type Handler interface {
	Handle(ctx context.Context, e *event.Event) error
}

// HandlerFunc adapts a function to the [Handler] interface.
type HandlerFunc func(ctx context.Context, e *event.Event) error

// Handle calls f.
func (f HandlerFunc) Handle(ctx context.Context, e *event.Event) error { return f(ctx, e) }

// Middleware wraps every subscriber's handler, for example to add logging, tracing or metrics. The
// handler that it returns runs inside the subscriber's timeout and panic recovery. It may skip the
// next handler, or call it again. If it returns nil although its last call of the next handler has
// panicked, the attempt fails.
//
// The function itself is called once per subscription, when the registration is frozen (see
// [Dispatcher]). Use [SubscriberOf] to get the subscriber's name. Middleware sees batches only if
// it returns a [BatchWrapper], whose comment says what happens otherwise.
type Middleware func(next Handler) Handler

// SubscriberOf returns the subscriber's name for a handler that was passed to a [Middleware]. It
// returns "" for any other handler.
func SubscriberOf(next Handler) string {
	n, _ := next.(namedHandler)
	return n.subscriber
}

// namedHandler carries the subscriber's name to middleware. Passing the name in the context would
// cost an allocation per call.
type namedHandler struct {
	Handler
	subscriber string
}
