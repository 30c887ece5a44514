// Package batches lets the brokers' sinks tell package dispatch about their batches, without names
// in the API of either.
package batches

import (
	"fmt"

	"github.com/outbox/outbox/event"
)

// Result tells dispatch.BatchError.Fail which slice its index refers to. Only Err is recorded as
// the event's result, and nil is a success.
type Result struct {
	Batch []*event.Event
	Err   error
}

func (r Result) Error() string { return fmt.Sprint(r.Err) }
