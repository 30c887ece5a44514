package outbox

import (
	"context"
	"time"

	"github.com/outbox/outbox/dispatch"
	"github.com/outbox/outbox/event"
)

// These types are aliases: they belong to packages that a service need not import.
type (
	// Event is what a handler receives: see [event.Event] for its fields. All handlers of an event
	// share it, so do not change it.
	Event = event.Event
	// Metadata links an [Event] to its cause, its workflow and its trace.
	Metadata = event.Metadata
	// Attributes are the subject, content type and extensions of a received CloudEvent.
	Attributes = event.Attributes
	// Handler handles one event, with the method Handle(context.Context, *Event) error. An event
	// can come more than once: recognise it by its PublicID. The result decides what happens next:
	//
	//	nil                  the event is delivered
	//	an error, a panic    it is tried again, when Config.Retry says
	//	RetryAfter(d, err)   it is tried again after d
	//	Permanent(err)       it becomes a dead letter at once
	//	Blocked(err)         it waits for its destination
	//	Throttled(d, err)    the subscriber pauses for d, and slows down
	//	Unavailable(err)     the subscriber waits for its receiver
	//
	// The context ends at the handler's timeout and at shutdown. An interruption by a shutdown uses
	// up no attempt.
	Handler = dispatch.Handler
	// HandlerFunc makes a [Handler] from a function.
	HandlerFunc = dispatch.HandlerFunc
	// BackPressured is a [Handler] that waits for a slow receiver, such as one that writes to a
	// pipe. If its method BackPressure returns true, its calls have no timeout.
	BackPressured = dispatch.BackPressured
	// BatchHandler is a [Handler] that takes many events in one call: see [dispatch.BatchHandler].
	BatchHandler = dispatch.BatchHandler
	// BatchError is what a [BatchHandler] returns if it has not delivered all events: see its
	// method Fail.
	BatchError = dispatch.BatchError
	// BatchWrapper is a handler that a [Middleware] returns if it wants to see batches too.
	BatchWrapper = dispatch.BatchWrapper
	// Middleware is a func(next Handler) Handler that wraps every handler: see [Worker.Use].
	Middleware = dispatch.Middleware
	// SubscribeOption changes one subscription: see [WithTimeout], [WithRate], [WithConcurrency] and
	// [WithReceived].
	SubscribeOption = dispatch.SubscribeOption
)

// AnyType subscribes to the events of every type. A "*" also works as a part of a type: "Order*".
const AnyType = dispatch.AnyType

// ErrDecode is wrapped by the error of a [Typed] handler whose event does not decode.
var ErrDecode = dispatch.ErrDecode

// WithTimeout sets the timeout of one subscriber, in place of [Config.HandlerTimeout].
func WithTimeout(d time.Duration) SubscribeOption { return dispatch.WithTimeout(d) }

// WithConcurrency sets how many events a subscriber handles at once, in place of
// [Config.Concurrency]. It holds for all subscriptions of that name together.
func WithConcurrency(n int) SubscribeOption { return dispatch.WithConcurrency(n) }

// WithRate lets a subscriber get at most so many events in a period, in each replica. Waiting is
// outside the handler's timeout. [dispatch.WithRate] has the details.
func WithRate(events int, per time.Duration) SubscribeOption { return dispatch.WithRate(events, per) }

// WithReceived says whether a subscriber gets events that were received from another service. By
// default it does, except for a sink that is subscribed to [AnyType]: two services would send each
// other the same events in circles. If such sinks are an event's only subscribers, it becomes a
// dead letter.
func WithReceived(yes bool) SubscribeOption { return dispatch.WithReceived(yes) }

// Permanent marks an error that no retry can cure: the event becomes a dead letter at once. If a
// handler refuses several events in a row, only the first dies: see [dispatch.Permanent].
func Permanent(err error) error { return dispatch.Permanent(err) }

// Undeliverable is [Permanent] for an error that cannot be the handler's own fault, such as an
// event that is too large. Each such event becomes a dead letter at once, also several in a row.
func Undeliverable(err error) error { return dispatch.Undeliverable(err) }

// Unavailable says that the receiver is the cause of an error, and not the event: nobody answers,
// or it refuses everything. Events wait for the receiver and use up no attempts: see
// [dispatch.Unavailable].
func Unavailable(err error) error { return dispatch.Unavailable(err) }

// Blocked says that the event's destination, such as one topic, takes nothing now. The event waits
// and uses up no attempts, and other events go on: see [dispatch.Blocked].
func Blocked(err error) error { return dispatch.Blocked(err) }

// Throttled says that the receiver wants fewer calls. The subscriber slows down, and this attempt
// does not count. If pause is positive, the subscriber starts no call for that long. If only one
// tenant is refused, only its aggregates wait: see [dispatch.Throttled].
func Throttled(pause time.Duration, err error) error { return dispatch.Throttled(pause, err) }

// RetryAfter sets the time until the next attempt, in place of [Config.Retry]. This attempt does
// not count.
func RetryAfter(d time.Duration, err error) error { return dispatch.RetryAfter(d, err) }

// Typed makes a handler from a function that takes the event's data as a T, decoded from JSON.
//
// Data that does not decode fails with [ErrDecode] and is retried, because the next attempt may
// reach a newer build. If T is a struct, data that has none of its fields fails too.
// [dispatch.Typed] has the details.
func Typed[T any](fn func(ctx context.Context, e *Event, data T) error) Handler {
	return dispatch.Typed(fn)
}

// SubscriberOf returns the name of the subscriber whose handler a [Middleware] wraps, or "" for any
// other handler.
func SubscriberOf(next Handler) string { return dispatch.SubscriberOf(next) }
