// Package dispatch calls a subscriber's handler for an event, and turns the result into an
// [Outcome]: delivered, retry, dead or untouched. It is part of the worker, and package outbox
// exports its handlers, middleware, retry policies and common error wrappers. A service imports it
// for the less common wrappers [Overloaded], [PerhapsUnavailable] and [PerhapsBlocked], or for
// [BatchFunc].
//
// The handlers, error wrappers, retry policies and results are for services. [Dispatcher] and the
// types of its methods, such as [Outcome], only connect the parts of the worker, and can change in
// any release. So can the options of a subscription that package outbox does not export.
//
// An event passes through these files of [the source]:
//
//	registry.go  finds the subscribers of the event's type, and applies middleware
//	dispatch.go  calls the handler, decides the outcome and logs a failure
//	call.go      applies the timeout, recovers a panic and classifies the error
//	retry.go     has the policies that choose the delay until the next attempt, if there is one
//
// The handler's result determines the outcome:
//
//	nil                      delivered
//	an error                 retry, after a delay that the RetryPolicy chooses
//	a panic                  the same as an error; the stack is logged once
//	a timeout                the context is cancelled, and a later error counts as a timeout
//	Permanent(err)           dead letter; backoff.Permanent has the same effect
//	RetryAfter(d, err)       retry after d; the attempt does not count
//	an error at shutdown     untouched; nothing is recorded
//
// The receiver is the system that a handler calls, such as a webhook or a broker. Error wrappers
// such as [Unavailable] and [Throttled] attribute a failure to it. The poller's circuit breaker and
// adaptive rate limit act on them. A [BackPressured] handler waits for its receiver without a
// timeout.
//
// The package runs no SQL.
//
// [the source]: https://github.com/outbox/outbox/tree/main/dispatch
package dispatch
