package dispatch

import (
	"errors"
	"net"
	"time"

	"github.com/cenkalti/backoff/v4"
)

// Permanent wraps an error that no retry can fix. The event becomes a dead letter immediately.
//
// If a handler returns Permanent for several events in a row, the handler itself may be broken. So
// only the first event becomes a dead letter immediately. The following ones are retried as usual,
// until the handler succeeds again.
//
// backoff.Permanent from github.com/cenkalti/backoff/v4 has the same effect. Both are detected
// through wrapping and errors.Join, and take precedence over [RetryAfter]. Permanent(nil) is nil.
//
// If one error has several wrappers, in any order, Permanent takes precedence. So a handler can
// give up on an [Unavailable] receiver with Permanent(err). But errors.Join combines separate
// failures. If one that is not permanent blames the receiver, as [Unavailable], [Throttled],
// [Blocked] and a network error do, then that one decides, and the event is retried.
func Permanent(err error) error {
	if err == nil {
		return nil
	}
	return &permanentError{err: err}
}

// Undeliverable is [Permanent] for an error that cannot be the handler's fault, such as an event
// that is too large. Every such event becomes a dead letter at once, even several in a row.
func Undeliverable(err error) error {
	if err == nil {
		return nil
	}
	return &permanentError{err: err, certain: true}
}

// RetryAfter schedules the next attempt after d instead of the retry policy's delay. The attempt
// does not count, so it never makes the event a dead letter. Other aggregates are not delayed. Use
// [Throttled] to make the whole subscriber wait.
//
// The delay is at least one second and at most ten years. It is extended if more than 1,000 events
// per second request a retry. If d is not positive, RetryAfter has no effect.
//
// If d is positive and err is nil, the result is a plain failure that names this mistake. It uses
// an attempt, so that RetryAfter(d, send()) cannot repeat a success without end.
func RetryAfter(d time.Duration, err error) error {
	switch {
	case err != nil:
		return &retryAfterError{err: err, after: d}
	case d > 0:
		return errors.New("the handler passed a nil error to RetryAfter: pass the reason for the delay, or return nil for a success")
	}
	return nil
}

// Unavailable reports that err was caused by the receiver and not by the event: the receiver is
// unreachable, or rejects every call. The attempt does not count, and the event is retried after
// one second.
//
// Three such errors in a row open the subscriber's circuit breaker. All events then wait, and
// probes test whether the receiver has recovered. Unavailable(nil) is nil.
func Unavailable(err error) error {
	return withScope(err, scopedError{scope: ScopeReceiver, certain: true})
}

// PerhapsUnavailable is like [Unavailable], for an error that a single event can also cause, such
// as a timeout. An event's first such failure does not count, and is retried within a second. Later
// failures count unless the receiver is down, which means that events of three aggregates have
// failed without a success in between.
//
// A network error (*net.OpError) is treated this way even if it is not wrapped.
func PerhapsUnavailable(err error) error {
	return withScope(err, scopedError{scope: ScopeReceiver})
}

// Overloaded reports that the receiver temporarily cannot accept calls, as with HTTP 503. The
// attempt does not count. The event is repeated at once, and then with a backoff of up to eight
// seconds. If most calls fail like this, the subscriber slows down, as with [Throttled]. Ten such
// errors in a row open the circuit breaker, so that all events wait. Overloaded(nil) is nil.
func Overloaded(err error) error {
	return withScope(err, scopedError{scope: ScopeReceiver, overloaded: true})
}

// blockedDelay is the default retry delay after a [Blocked] error.
const blockedDelay = 5 * time.Second

// Blocked reports that the receiver is available, but the event's destination is not. For example,
// a topic is missing or forbidden, or a queue is full. The attempt does not count. The event is
// retried after 5 s, unless [RetryAfter] sets another delay. Events for other destinations
// continue. Blocked(nil) is nil.
func Blocked(err error) error {
	return withScope(err, scopedError{scope: ScopeDestination, certain: true})
}

// PerhapsBlocked is like [PerhapsUnavailable], for a quick rejection that often affects only some
// events, such as HTTP 404. Even while the circuit breaker is open, each new event is tried once.
func PerhapsBlocked(err error) error {
	return withScope(err, scopedError{scope: ScopeDestination})
}

// Throttled reports that the receiver wants fewer calls, as with HTTP 429. The attempt does not
// count. If pause is positive, the subscriber starts no call for that long. After a pause, or if
// most calls are throttled, the subscriber slows to the rate that the receiver accepts.
//
// If an event is throttled again while others succeed, the receiver's limit is assumed to be per
// tenant. Then only the event's aggregate waits, with exponential backoff.
//
// If err is nil, the result is a plain failure that names this mistake, and uses an attempt.
func Throttled(pause time.Duration, err error) error {
	if err == nil {
		return errors.New("the handler passed a nil error to Throttled: pass an error with the receiver's response, or return nil for a success")
	}
	return withScope(RetryAfter(pause, err), scopedError{scope: ScopeRate})
}

// Impatient removes any requested delay from err, for tests that should not wait. The attempt
// counts, and only the retry policy schedules the next one. A permanent error always makes the
// event a dead letter, even if the handler has returned such errors before.
func Impatient(err error) error {
	err = ofOneEvent(err)
	if err == nil {
		return nil
	}
	plain := errors.New(err.Error())
	if classifyError(err).verdict == ResultPermanent {
		return Undeliverable(plain)
	}
	return plain
}

// Scope specifies which events a failure affects. Only those events are delayed.
type Scope int

// The scopes of a failure.
const (
	// ScopeEvent covers only the failed event. It is the scope of plain errors, [Permanent] and
	// [RetryAfter].
	ScopeEvent Scope = iota
	// ScopeDestination covers the events for one topic or queue: see [Blocked] and
	// [PerhapsBlocked].
	ScopeDestination
	// ScopeRate covers the calls that exceed the receiver's rate limit: see [Throttled].
	ScopeRate
	// ScopeReceiver covers all events: see [Unavailable], [PerhapsUnavailable] and [Overloaded].
	ScopeReceiver
)

// ScopeOf returns the scope of a handler's error. The outermost wrapper decides, except that
// [Permanent] takes precedence over the other wrappers of the same failure.
func ScopeOf(err error) Scope { return classifyError(err).scope }

type scopedError struct {
	err        error
	scope      Scope
	certain    bool // the event cannot be the cause
	overloaded bool // see [Overloaded]
}

func (e *scopedError) Error() string { return e.err.Error() }
func (e *scopedError) Unwrap() error { return e.err }

// withScope wraps err in a copy of scoped. It returns nil if err is nil.
func withScope(err error, scoped scopedError) error {
	if err == nil {
		return nil
	}
	scoped.err = err
	return new(scoped)
}

// findScope returns the outermost scopedError in err, or a default if there is none.
func findScope(err error) scopedError {
	if e, ok := errors.AsType[*scopedError](err); ok {
		return *e
	}
	if _, network := errors.AsType[*net.OpError](err); network {
		return scopedError{scope: ScopeReceiver}
	}
	return scopedError{scope: ScopeEvent}
}

type permanentError struct {
	err     error
	certain bool
}

func (e *permanentError) Error() string { return e.err.Error() }
func (e *permanentError) Unwrap() error { return e.err }

type retryAfterError struct {
	err   error
	after time.Duration
}

func (e *retryAfterError) Error() string { return e.err.Error() }
func (e *retryAfterError) Unwrap() error { return e.err }

// isPermanent reports whether err is permanent. certain is true for an [Undeliverable] error.
func isPermanent(err error) (permanent, certain bool) {
	if e, ok := errors.AsType[*permanentError](err); ok {
		return true, e.certain
	}
	_, ok := errors.AsType[*backoff.PermanentError](err)
	return ok, false
}

// retryAfter returns the delay that err requests, or nil if it requests none.
func retryAfter(err error) *time.Duration {
	if e, ok := errors.AsType[*retryAfterError](err); ok && e.after > 0 {
		return &e.after
	}
	return nil
}
