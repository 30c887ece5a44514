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

// BatchError reports which events of a batch a [BatchHandler] failed to deliver. See
// [dispatch.BatchError.Fail].
type BatchError = dispatch.BatchError

// BatchWrapper is a handler that a [Middleware] returns in order to wrap batch calls too. For a
// batch or a shared transaction, only the result of WrapBatch runs, and Handle does not:
//
//	type timed struct{ outbox.Handler }
//
//	func (timed) WrapBatch(next dispatch.BatchFunc) dispatch.BatchFunc {
//		return func(ctx context.Context, events []*outbox.Event) error {
//			defer logDuration(time.Now())
//			return next(ctx, events)
//		}
//	}
//
// Keep the middleware's next handler in a field, as timed{next} does, and pass each middleware to
// [Worker.Use] separately. Otherwise WrapBatch could skip a middleware that is chained behind it,
// so the events of a [TypedTxBatch] handler run alone.
type BatchWrapper = dispatch.BatchWrapper

// Middleware is a func(next Handler) Handler that wraps every handler. See [Worker.Use].
type Middleware = dispatch.Middleware

// SubscribeOption configures a subscription. See [WithTimeout], [WithRate], [WithConcurrency],
// [WithRetry], [WithMaxAttempts], [WithReceived], [WithFormerName], [WithFormerSubscriber],
// [WithUnrelatedSubscriber] and [Transactional].
type SubscribeOption = dispatch.SubscribeOption

// AnyType subscribes to every event type except [event.RefusedType]. A "*" also works as a wildcard
// within a type, as in "Order*". Such patterns of one subscriber may overlap only if they have the
// same handler. The handler is called once for an event that matches several of them.
const AnyType = dispatch.AnyType

// ErrDecode is wrapped by the error that a [Typed] handler returns if it cannot decode an event.
// That error is logged and stored. It includes the reason of encoding/json, which can quote the
// rejected value.
var ErrDecode = dispatch.ErrDecode

// WithTimeout overrides [Config.HandlerTimeout] for one subscription. It does not affect other
// subscriptions with the same subscriber name.
func WithTimeout(d time.Duration) SubscribeOption { return dispatch.WithTimeout(d) }

// WithConcurrency overrides [Config.Concurrency] for one subscriber. All subscriptions with the
// same subscriber name share the limit.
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

// WithFormerName renames a subscriber. name is the subscriber's name in an earlier release, without
// the group. When this release takes over, the subscriber continues with that name's progress,
// retries, dead letters and pause. After a rollback, the earlier release takes them back.
//
// One of the subscriber's subscriptions needs the option, which can be given several times. It can
// be removed once the release has taken over in every environment.
func WithFormerName(name string) SubscribeOption { return dispatch.WithFormerName(name) }

// WithFormerSubscriber moves the subscription's type from the named subscriber of the same group.
// Each event is then handled by only one of the two, in order, and retries and dead letters move
// too. So do later resends. After a rollback, the earlier release takes the type back. For a
// pattern, the option covers the matching types that the named subscriber drops. Run fails if that
// subscriber keeps all of them.
//
// The option acts only in the release in which the named subscriber drops the type, or is removed,
// and this one gains it. It can be removed once that release has taken over in every environment.
//
// To merge several subscribers, give the option once for each. This subscriber then gets only the
// events that none of them has handled. If only some of them have handled an event, it stays
// pending for the others, which get it if they subscribe to the type again.
//
// If several subscribers take a type from the same one, each of them continues where that one has
// stopped.
func WithFormerSubscriber(name string) SubscribeOption { return dispatch.WithFormerSubscriber(name) }

// WithUnrelatedSubscriber declares that the subscription's type does not move from the named
// subscriber, although that one drops it in the same release. The events wait for the named
// subscriber, and this one gets them like those of any added type. A rollback moves nothing either.
//
// A subscription without any declaration takes a type over if both subscribers name it without a
// wildcard.
func WithUnrelatedSubscriber(name string) SubscribeOption {
	return dispatch.WithUnrelatedSubscriber(name)
}

// Permanent wraps an error that no retry can fix. The event becomes a dead letter at once. If a
// handler rejects several events in a row, the handler itself may be broken, so only the first
// becomes a dead letter and the others are retried, until the handler has succeeded again. A bad
// deployment therefore does not turn the whole backlog into dead letters within seconds. The
// retried events hold the later events of their aggregates, which [Undeliverable] avoids.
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
// subscriber's circuit breaker, and all its events wait until the receiver is back. So a handler
// with several receivers, such as a host per customer, returns [Blocked] instead.
//
// "Failures" in the package documentation compares the wrappers. See also [dispatch.Unavailable].
func Unavailable(err error) error { return dispatch.Unavailable(err) }

// Blocked wraps an error from one destination, such as a missing topic or a full queue. The event
// is retried after five seconds, and the attempt does not count. Other aggregates continue.
//
// "Failures" in the package documentation compares the wrappers. See also [dispatch.Blocked].
func Blocked(err error) error { return dispatch.Blocked(err) }

// Throttled wraps an error that asks for fewer calls, such as HTTP status 429. The attempt does not
// count. If pause is positive, the subscriber starts no call for that long. It slows down after a
// pause, or if most calls are throttled. If an event is throttled again while others succeed, as
// under a limit for one tenant, only its aggregate waits.
//
// "Failures" in the package documentation compares the wrappers. See also [dispatch.Throttled].
func Throttled(pause time.Duration, err error) error { return dispatch.Throttled(pause, err) }

// RetryAfter wraps an error so that the event is retried after d, but no sooner than after a
// second. It overrides [Config.Retry], and the attempt does not count. If d is not positive, the
// wrapper has no effect.
//
// "Failures" in the package documentation compares the wrappers. See also [dispatch.RetryAfter].
func RetryAfter(d time.Duration, err error) error { return dispatch.RetryAfter(d, err) }

// Typed returns a handler that decodes the event's JSON data into a T and calls fn.
//
// An event that cannot be decoded fails with [ErrDecode]. It is retried, because the next attempt
// may reach a newer build. If T is a struct, data that has none of its fields fails too. See
// [dispatch.Typed] for details, and [Definition.WithCodec] for protobuf messages.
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

// WithRetry overrides [Config.Retry] for one subscriber. It applies to all subscriptions with that
// name, so one of them needs the option. Two different policies are an error.
func WithRetry(policy RetryPolicy) SubscribeOption { return dispatch.WithRetry(policy) }

// WithMaxAttempts overrides [Config.MaxAttempts] for one subscriber, as [WithRetry] does for the
// delays.
//
// A changed limit or policy applies from each event's next failure, and revives no dead letter. A
// retry that is already scheduled keeps its time, so an event that has reached a lowered limit gets
// one more attempt. Replicas with different settings share the work, and each applies its own.
// Commands and the console use the settings of the replica that last took over or handled an event,
// also after it has stopped.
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
