package dispatch

import (
	"time"

	"github.com/outbox/outbox/event"
)

// Result is what one handler call came to.
type Result string

// The results of a [Call].
const (
	ResultDelivered   Result = "delivered"   // nil was returned
	ResultFailed      Result = "failed"      // it is tried again, if the event is
	ResultPermanent   Result = "permanent"   // it is not
	ResultInterrupted Result = "interrupted" // by a shutdown: it does not count
	ResultNoHandler   Result = "no_handler"  // nobody subscribes to the event type; Subscriber is empty
)

// Call is one handler call that has ended.
type Call struct {
	Event      *event.Event
	Subscriber string
	Result     Result
	Took       time.Duration
	// Error is why it failed, as [CleanError] returns it; empty: it did not.
	Error string
	// Free says that the attempt does not count: see [RetryAfter].
	Free bool
}

// Failure is a failed attempt, for an event's history.
type Failure struct {
	Event      *event.Event
	Subscriber string // empty: nobody subscribes to the event's type
	Took       time.Duration
	Error      string // as [CleanError] returns it
	// Stack is that of a panic: valid UTF-8, and at most [MaxStackBytes] long.
	Stack string
	// Free says that the caller of [Dispatcher.Report] did not count the attempt.
	Free bool
}

// result is the verdict's name for observers.
func (v verdict) result() Result {
	switch v {
	case delivered:
		return ResultDelivered
	case permanent:
		return ResultPermanent
	case interrupted:
		return ResultInterrupted
	default:
		return ResultFailed
	}
}
