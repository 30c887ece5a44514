// Package batches lets the brokers' sinks tell package dispatch about their batches, without names
// in the API of either.
package batches

import "github.com/outbox/outbox/event"

// Failure tells dispatch.BatchError.Fail which slice its index refers to. Only Err is recorded as
// the event's error.
type Failure struct {
	Batch []*event.Event
	Err   error
}

func (f Failure) Error() string { return f.Err.Error() }
