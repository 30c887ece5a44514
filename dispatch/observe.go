package dispatch

import (
	"time"

	"github.com/outbox/outbox/event"
)

// Result classifies a finished handler call for observers, such as metrics.
type Result string

// The results of a [Call].
const (
	ResultDelivered   Result = "delivered"   // the handler returned nil
	ResultFailed      Result = "failed"      // the handler failed, and a retry may help
	ResultPermanent   Result = "permanent"   // the handler returned a permanent error
	ResultInterrupted Result = "interrupted" // the call was cut short and does not count
	ResultNoHandler   Result = "no_handler"  // the type has no subscriber; Subscriber is empty
)

// Call describes a finished handler call.
type Call struct {
	Event      *event.Event
	Subscriber string
	Result     Result
	Took       time.Duration
	// Error is the error text, sanitised by [sanitise.Error]. It is empty after a success.
	Error string
	// Free is true if the attempt does not count: see [RetryAfter].
	Free bool
}

// Failure describes a failed attempt, for the event's history.
type Failure struct {
	Event      *event.Event
	Subscriber string // empty if the event's type has no subscriber
	Took       time.Duration
	Error      string // sanitised by [sanitise.Error]
	// Stack is the stack trace of a panic. It is valid UTF-8, and at most [MaxStackBytes] long.
	Stack string
	// Free is true if the caller of [Dispatcher.Report] did not count the attempt.
	Free bool
}
