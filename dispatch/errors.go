package dispatch

import (
	"errors"
	"net"
	"time"

	"github.com/cenkalti/backoff/v4"
)

// Permanent marks err as one that no retry can cure: the event becomes a dead letter at once.
//
// A handler that refuses one event after another is believed only once: perhaps the fault is its
// own. The next events are retried, until it has taken another event.
//
// backoff.Permanent of github.com/cenkalti/backoff/v4 means the same. The mark is found through
// wrapping and errors.Join, and it outweighs [RetryAfter]. Permanent(nil) is nil.
func Permanent(err error) error {
	if err == nil {
		return nil
	}
	return &permanentError{err: err}
}

// Undeliverable is [Permanent] for an error that does not depend on the receiver: the message is
// larger than it can be, or has no valid address. Each such event becomes a dead letter at once.
func Undeliverable(err error) error {
	if err == nil {
		return nil
	}
	return &permanentError{err: err, sure: true}
}

// RetryAfter asks for the next attempt after d instead of the retry policy's delay. Only this event
// waits: [Throttled] makes the whole subscriber wait. The attempt does not count: the event never
// dies of it. A d that is not positive asks for nothing. The delay is at least a second, and at
// most ten years. If more than 1,000 events a second ask for it, it gets longer.
//
// RetryAfter(d, nil) is nil, as wrapping no error always is: it reports success.
func RetryAfter(d time.Duration, err error) error {
	if err == nil {
		return nil
	}
	return &retryAfterError{err: err, after: d}
}

// Unavailable says that the receiver is the cause of err, and not the event: nobody answers, or it
// refuses everything. The attempt does not count, and the next one comes after a second. After
// three such errors in a row all events wait for the receiver, and one at a time finds out whether
// it is back. Unavailable(nil) is nil.
func Unavailable(err error) error {
	if err == nil {
		return nil
	}
	return &scopedError{err: err, scope: ScopeReceiver, sure: true}
}

// PerhapsUnavailable is [Unavailable] for an error that one event can cause too, such as a timeout.
// The event's first such failure does not count, and the event is tried again within a second.
// Later failures count, unless the receiver is down: events of three aggregates have failed, and
// none has passed since. An error of a network connection (*net.OpError) is treated like this
// without a mark.
func PerhapsUnavailable(err error) error {
	if err == nil {
		return nil
	}
	return &scopedError{err: err, scope: ScopeReceiver}
}

// Overloaded says that the receiver takes nothing at the moment, as with the HTTP status 503. The
// attempt does not count. Among successes the error slows the subscriber, like [Throttled] without
// a pause. After ten in a row all events wait for the receiver. Overloaded(nil) is nil.
func Overloaded(err error) error {
	if err == nil {
		return nil
	}
	return &scopedError{err: err, scope: ScopeReceiver, overloaded: true}
}

// blockedPause is the time between two attempts with an event whose destination is blocked.
const blockedPause = 5 * time.Second

// Blocked says that the receiver is there, but the event's destination takes nothing now: a topic
// is missing or forbidden, or a queue is full. The event is tried again after 5 s, or when a
// [RetryAfter] says, and the attempt does not count. Events for other destinations go on.
// Blocked(nil) is nil.
func Blocked(err error) error {
	if err == nil {
		return nil
	}
	return &scopedError{err: err, scope: ScopeDestination, sure: true}
}

// PerhapsBlocked is [PerhapsUnavailable] for a quick rejection that often concerns only some
// events, such as the HTTP status 404. While the receiver counts as away, each new event is still
// tried once.
func PerhapsBlocked(err error) error {
	if err == nil {
		return nil
	}
	return &scopedError{err: err, scope: ScopeDestination}
}

// Throttled says that the receiver wants fewer calls, as with the HTTP status 429. The subscriber
// slows down to the rate that the receiver takes, and the attempt does not count. If pause is
// positive, the subscriber starts no call for that long.
//
// If an event is refused again while others pass, the limit is taken for that of one tenant. Then
// only the event's aggregate waits, with a growing delay. Throttled(pause, nil) is nil.
func Throttled(pause time.Duration, err error) error {
	if err == nil {
		return nil
	}
	return &scopedError{err: RetryAfter(pause, err), scope: ScopeRate}
}

// Impatient returns an error for a test that waits for nothing. The attempt counts, and the next
// one comes when the retry policy says, whatever delay err asks for. A permanent error makes a dead
// letter at once, whatever the handler has refused before.
func Impatient(err error) error {
	if err == nil {
		return nil
	}
	plain := errors.New(err.Error())
	if permanent, _ := isPermanent(err); permanent {
		return Undeliverable(plain)
	}
	return plain
}

// Scope says which events a failure concerns. Only those wait.
type Scope int

// The scopes of a failure.
const (
	ScopeEvent       Scope = iota // this event: a plain error, [Permanent], [RetryAfter]
	ScopeDestination              // the events for one topic or queue: [Blocked], [PerhapsBlocked]
	ScopeRate                     // the calls beyond some rate: [Throttled]
	ScopeReceiver                 // all events: [Unavailable], [PerhapsUnavailable], [Overloaded]
)

// ScopeOf returns the scope of a handler's error. The outermost mark decides, and [Permanent]
// outweighs all others.
func ScopeOf(err error) Scope { return failure(err).scope }

type scopedError struct {
	err        error
	scope      Scope
	sure       bool // the event cannot be the cause
	overloaded bool // fewer calls may help
}

func (e *scopedError) Error() string { return e.err.Error() }
func (e *scopedError) Unwrap() error { return e.err }

// scopeMark returns the mark of an error that is not permanent.
func scopeMark(err error) scopedError {
	if e, ok := errors.AsType[*scopedError](err); ok {
		return *e
	}
	if _, network := errors.AsType[*net.OpError](err); network {
		return scopedError{scope: ScopeReceiver}
	}
	return scopedError{scope: ScopeEvent}
}

type permanentError struct {
	err  error
	sure bool
}

func (e *permanentError) Error() string { return e.err.Error() }
func (e *permanentError) Unwrap() error { return e.err }

type retryAfterError struct {
	err   error
	after time.Duration
}

func (e *retryAfterError) Error() string { return e.err.Error() }
func (e *retryAfterError) Unwrap() error { return e.err }

// isPermanent reports whether err is permanent, and whether it is whoever the receiver is.
func isPermanent(err error) (permanent, sure bool) {
	if e, ok := errors.AsType[*permanentError](err); ok {
		return true, e.sure
	}
	_, ok := errors.AsType[*backoff.PermanentError](err)
	return ok, false
}

// retryAfter returns the delay that err asks for, nil where it does not.
func retryAfter(err error) *time.Duration {
	if e, ok := errors.AsType[*retryAfterError](err); ok && e.after > 0 {
		return &e.after
	}
	return nil
}
