package outbox

import (
	"context"
	"time"

	"github.com/cenkalti/backoff/v4"

	"github.com/outbox/outbox/dispatch"
	"github.com/outbox/outbox/event"
)

// Event is the event that a handler receives. [event.Event] documents all its fields and methods.
// Most handlers need only these:
//
//	e.PublicID        uuid.UUID  the idempotency key, which is the same in every delivery
//	e.AggregateID     uuid.UUID  the entity that the event is about
//	e.AggregateKey()  string     the publisher's own key for that entity, such as "42"
//	e.Type            string     the event type, such as "PaymentSucceeded"
//	e.OccurredAt      time.Time  when the event happened
//	e.Attempt         int        1 for the first delivery
//	e.Metadata        Metadata   attributes, correlation id and trace context
//
// A handler must not modify the event, because other calls may share the event or its data.
type Event = event.Event

// Metadata links an [Event] to its cause, its workflow and its trace. See [event.Metadata] for its
// fields.
type Metadata = event.Metadata

// Renumbering has the ids From and To of an event that took a new id at its commit: see [Publish].
type Renumbering = event.Renumbering

// Handler handles one event at a time. It has a single method:
//
//	Handle(ctx context.Context, e *Event) error
//
// A nil result means that the event is delivered. After an error or a panic, the event is retried
// according to [Config.Retry]. "Failures" in the package documentation lists the error wrappers
// that change this.
//
// An event can arrive more than once, so deduplicate by its PublicID. ctx is cancelled at the
// handler's timeout, and when [Config.ShutdownGrace] runs out. A call that a shutdown interrupts
// does not count as an attempt.
//
// A slow handler does not block vacuum or other transactions, because the worker itself holds no
// snapshot and no row lock during the call.
//
// `outbox events show` and the console show the first 8 kB of the stack trace of each subscriber's
// last panic. The log line handler_panicked has the whole trace. A worker stores at most 2 MB of
// stack traces a second. Beyond that limit, it stores only the error of a panic.
type Handler = dispatch.Handler

// HandlerFunc adapts a function to the [Handler] interface.
type HandlerFunc = dispatch.HandlerFunc

// BackPressured is a [Handler] that blocks on a slow receiver, such as a pipe. If its BackPressure
// method returns true, its calls have no timeout unless [WithTimeout] sets one.
type BackPressured = dispatch.BackPressured

// BatchHandler is a [Handler] that can receive many events in one call. See
// [dispatch.BatchHandler].
type BatchHandler = dispatch.BatchHandler

// BatchError reports which events of a batch a [BatchHandler] has delivered, and which have failed.
// Any other event runs again. See [dispatch.BatchError].
type BatchError = dispatch.BatchError

// BatchWrapper is a handler that a [Middleware] returns in order to wrap batch calls too. When the
// worker calls a [BatchHandler] with a batch, or runs a shared transaction of [TypedTxBatch], it
// uses the function that WrapBatch returns instead of the wrapper's Handle:
//
//	type timed struct{ next outbox.Handler }
//
//	func (t timed) Handle(ctx context.Context, e *outbox.Event) error {
//		defer logDuration(time.Now())
//		return t.next.Handle(ctx, e)
//	}
//
//	func (timed) WrapBatch(next dispatch.BatchFunc) dispatch.BatchFunc {
//		return func(ctx context.Context, events []*outbox.Event) error {
//			defer logDuration(time.Now())
//			return next(ctx, events)
//		}
//	}
//
// Both methods must do the middleware's work, because any event can also arrive alone.
//
// Keep the middleware's next handler in a field, as timed{next} does, and pass each middleware to
// [Worker.Use] separately. Otherwise the worker cannot rule out that WrapBatch skips another
// middleware, and treats it as [Worker.Use] describes. See [dispatch.BatchWrapper] for what the
// function may do with its events.
type BatchWrapper = dispatch.BatchWrapper

// Middleware is a func(next Handler) Handler that wraps every handler. See [Worker.Use].
type Middleware = dispatch.Middleware

// SubscribeOption configures a subscription. See [WithTimeout], [WithRate], [WithConcurrency],
// [WithRetry], [WithMaxAttempts], [WithReceived], [WithFormerName], [WithFormerSubscriber],
// [WithUnrelatedSubscriber] and [Transactional].
type SubscribeOption = dispatch.SubscribeOption

// AnyType subscribes to every event type except [event.RefusedType]. A "*" also works as a wildcard
// within a type, as in "Order*". Two patterns of one subscriber may overlap only if they have the
// same handler. The handler is called once for an event that matches several of them.
const AnyType = dispatch.AnyType

// ErrDecode is wrapped by the error that a [Typed] handler returns if it cannot decode an event.
// That error is logged and stored. Its text names the field's path and type, but never a value. Use
// errors.As to get the error of encoding/json, an unmarshaler or a codec, which can quote one.
var ErrDecode = dispatch.ErrDecode

// WithTimeout overrides [Config.HandlerTimeout] for one subscription. It does not affect other
// subscriptions with the same subscriber name.
func WithTimeout(d time.Duration) SubscribeOption { return dispatch.WithTimeout(d) }

// WithConcurrency overrides [Config.Concurrency] for one subscriber. All subscriptions with the
// same subscriber name share the limit. The subscriber is then never held back for [Config.Pool].
func WithConcurrency(n int) SubscribeOption { return dispatch.WithConcurrency(n) }

// WithRate sets a subscriber's rate limit, in each replica. WithRate(20, time.Second) allows 20
// events a second. The wait does not count against the handler's timeout, and does not delay a
// shutdown. See [dispatch.WithRate] for details.
func WithRate(events int, per time.Duration) SubscribeOption { return dispatch.WithRate(events, per) }

// WithReceived sets whether a subscription handles events that package inbox received from another
// service. The default is true, except for a sink that is subscribed to [AnyType]: two services
// would otherwise forward the same events to each other in a loop. A received event whose only
// subscribers are such sinks becomes a dead letter.
func WithReceived(yes bool) SubscribeOption { return dispatch.WithReceived(yes) }

// WithFormerName renames a subscriber. name is the subscriber's name, without the group, in an
// earlier version of your service. When the new version takes over, the subscriber keeps the
// progress, retries and dead letters of the former name, and stays paused if it was. After a
// rollback, all of that returns to the former name.
//
// It is enough to pass the option to one of the subscriber's subscriptions. Repeat it if there are
// several former names. You can remove it once the new version has taken over in every environment.
func WithFormerName(name string) SubscribeOption { return dispatch.WithFormerName(name) }

// WithFormerSubscriber moves the subscription's event type to this subscriber from another one in
// the same group. Here, "refunds" takes over a type that "ledger" has handled so far:
//
//	worker.Subscribe("RefundIssued", "refunds", h, outbox.WithFormerSubscriber("ledger"))
//
// Each event is handled by only one of the two, in order. Retries and dead letters move too, and so
// do events that an operator resends later. After a rollback, "ledger" takes the type back.
//
// The option takes effect only in the deploy in which "refunds" gains the type, and "ledger" drops
// it or is removed. You can remove the option once that version of your service has taken over in
// every environment.
//
// If the subscription has a pattern, the option moves the matching types that "ledger" drops. Run
// fails if "ledger" keeps all of them.
//
// To merge several subscribers into one, give the option once for each former subscriber. The new
// subscriber then gets only the events that none of them has handled. If only some of them have
// handled an event, it stays pending for the others, which get it if they subscribe to the type
// again.
//
// If several subscribers take a type from "ledger", each continues where "ledger" has stopped.
func WithFormerSubscriber(name string) SubscribeOption { return dispatch.WithFormerSubscriber(name) }

// WithUnrelatedSubscriber declares that the subscription's event type does not move here from the
// named subscriber. Suppose that one deploy drops a type from "ledger" and adds it to "mail". Run
// then fails, unless "mail" has this option, [WithFormerSubscriber] or [WithFormerName].
//
// With WithUnrelatedSubscriber("ledger"), "mail" starts as it would with any added type, so both
// can get the same event. The events also wait for "ledger", in case it subscribes to the type
// again. A rollback moves nothing either.
func WithUnrelatedSubscriber(name string) SubscribeOption {
	return dispatch.WithUnrelatedSubscriber(name)
}

// Permanent wraps an error that no retry can fix. The event becomes a dead letter at once.
//
// If a handler rejects several events in a row, the handler itself may be broken. So only the first
// of them becomes a dead letter at once. The others are retried as usual, until the handler has
// succeeded again. A bad deploy therefore does not turn the whole backlog into dead letters within
// seconds. The retried events block the later events of their aggregates. To avoid that, return
// [Undeliverable].
//
// "Failures" in the package documentation compares the wrappers. See also [dispatch.Permanent].
func Permanent(err error) error { return dispatch.Permanent(err) }

// Undeliverable is [Permanent] for an error that is certainly the event's fault, such as data that
// is too large or fails your validation. Every such event becomes a dead letter at once, even
// several in a row.
//
// "Failures" in the package documentation compares the wrappers.
func Undeliverable(err error) error { return dispatch.Undeliverable(err) }

// Unavailable wraps an error that the receiver caused, not the event: the receiver is unreachable
// or rejects everything. The attempt does not count. Three such errors in a row open the
// subscriber's circuit breaker, and all its events wait until the receiver is back.
//
// A handler with several receivers, such as a host per customer, should return a plain error
// instead, so that a dead host's events back off and become dead letters. Format the cause with %v,
// not %w, because a wrapped *net.OpError can open the circuit breaker too.
//
// "Failures" in the package documentation compares the wrappers. See also [dispatch.Unavailable].
func Unavailable(err error) error { return dispatch.Unavailable(err) }

// Blocked wraps an error from one destination, such as a missing topic or a full queue. The event
// is retried after five seconds, and the attempt does not count. Other aggregates continue. The
// retries have no limit, so do not use Blocked for a destination that may be gone for good.
//
// "Failures" in the package documentation compares the wrappers. See also [dispatch.Blocked].
func Blocked(err error) error { return dispatch.Blocked(err) }

// Throttled wraps an error that asks for fewer calls, such as HTTP status 429. The attempt does not
// count. If pause is positive, the subscriber starts no call for that long. The subscriber also
// lowers its rate after a pause, or if most calls are throttled. If an event is throttled again
// while others succeed, as under a limit for one tenant, only its aggregate waits.
//
// An HTTP client returns no error for status 429, so create one. If err is nil, the result is a
// plain failure that names this mistake, and uses an attempt.
//
// "Failures" in the package documentation compares the wrappers. See also [dispatch.Throttled].
func Throttled(pause time.Duration, err error) error { return dispatch.Throttled(pause, err) }

// RetryAfter wraps an error so that the event is retried after d, but no sooner than after a
// second. It overrides [Config.Retry], and the attempt does not count. If d is not positive, the
// wrapper has no effect.
//
// If d is positive and err is nil, the result is a plain failure that names this mistake, and uses
// an attempt. So do not wrap a call that may succeed, as in RetryAfter(d, send()).
//
// "Failures" in the package documentation compares the wrappers. See also [dispatch.RetryAfter].
func RetryAfter(d time.Duration, err error) error { return dispatch.RetryAfter(d, err) }

// Typed returns a handler that decodes the event's JSON data into a T and calls fn.
//
// An event that cannot be decoded fails with [ErrDecode]. It is retried, because the next attempt
// may reach a newer build. If T holds a struct, an event also fails if a field looks renamed, if
// the data has none of the fields, or if its version is 2 or later: use a [Definition] for those
// versions. See [dispatch.Typed] for details, and [Definition.WithCodec] for protobuf messages.
func Typed[T any](fn func(ctx context.Context, e *Event, data T) error) Handler {
	return dispatch.Typed(fn)
}

// SubscriberOf returns the name of the subscriber whose handler a [Middleware] wraps, or "" for any
// other handler.
func SubscriberOf(next Handler) string { return dispatch.SubscriberOf(next) }

// RetryPolicy decides when a failed event is retried. [Ladder], [BackOff] and [DefaultRetry] return
// ready-made policies. To write your own, implement:
//
//	Delay(attempt int) (d time.Duration, ok bool)
//
// Delay receives the number of the failed attempt, starting at 1, and returns the time until the
// next attempt. If ok is false, the event becomes a dead letter. Delay must be safe for concurrent
// use.
type RetryPolicy = dispatch.RetryPolicy

// WithRetry overrides [Config.Retry] for one subscriber. It applies to all of the subscriber's
// subscriptions, so it is enough to pass it to one. Giving a subscriber two different policies is
// an error.
func WithRetry(policy RetryPolicy) SubscribeOption { return dispatch.WithRetry(policy) }

// WithMaxAttempts overrides [Config.MaxAttempts] for one subscriber, as [WithRetry] does for the
// delays.
//
// A changed limit or policy applies from each event's next failure, and revives no dead letter. A
// retry that is already scheduled keeps its time, so an event that has reached a lowered limit gets
// one more attempt. Replicas with different settings share the work, and each applies its own.
// Commands and the console use the settings of the replica that last took over or handled an event,
// even if that replica has stopped since.
func WithMaxAttempts(n int) SubscribeOption { return dispatch.WithMaxAttempts(n) }

// Ladder waits steps[0] after the first failure, steps[1] after the second, and so on, plus up to
// 10 % jitter. After the last step it repeats that step, until [Config.MaxAttempts] is reached.
// Without steps nothing is retried.
func Ladder(steps ...time.Duration) RetryPolicy { return dispatch.Ladder(steps...) }

// DefaultRetry is the default of [Config.Retry]: 1 min, 5 min, 15 min, 1 h, 3 h, 6 h, 12 h, 24 h,
// 24 h, each plus up to 10 % jitter.
func DefaultRetry() RetryPolicy { return dispatch.DefaultRetry() }

// BackOff adapts a policy from github.com/cenkalti/backoff/v4. newBackOff must return a new value
// on each call, with no time limit (backoff.WithMaxElapsedTime(0)) and no context. See
// [dispatch.BackOff] for the reasons.
func BackOff(newBackOff func() backoff.BackOff) RetryPolicy { return dispatch.BackOff(newBackOff) }
