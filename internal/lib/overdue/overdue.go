// Package overdue lists the handler calls that have outlived their timeout. The dispatcher adds
// them through the calls' context, and the worker's health reads the list.
package overdue

import (
	"context"
	"slices"
	"sync"
	"sync/atomic"
)

// Call is a handler call that is still running after its timeout.
type Call struct {
	Subscriber string
	EventID    int64        // for a batch, that of its first event
	Ended      *atomic.Bool // set by the call, possibly before it is added
}

func (c Call) hasEnded() bool { return c.Ended.Load() }

// Calls is safe for concurrent use. The zero value is an empty list.
type Calls struct {
	mu    sync.Mutex
	calls []Call
}

type callsKey struct{}

// NewContext returns a context under which [Add] adds to c.
func (c *Calls) NewContext(ctx context.Context) context.Context {
	return context.WithValue(ctx, callsKey{}, c)
}

// Add adds call to the list of ctx, if it has one.
func Add(ctx context.Context, call Call) {
	c, ok := ctx.Value(callsKey{}).(*Calls)
	if !ok {
		return
	}
	c.mu.Lock()
	defer c.mu.Unlock()
	c.calls = append(slices.DeleteFunc(c.calls, Call.hasEnded), call)
}

// Oldest returns the first call that was added and has not ended, if there is one.
func (c *Calls) Oldest() (call Call, found bool) {
	c.mu.Lock()
	defer c.mu.Unlock()
	c.calls = slices.DeleteFunc(c.calls, Call.hasEnded)
	if len(c.calls) == 0 {
		return Call{}, false
	}
	return c.calls[0], true
}
