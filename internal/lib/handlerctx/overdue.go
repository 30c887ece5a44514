package handlerctx

import (
	"context"
	"slices"
	"sync"
	"sync/atomic"
)

// OverdueCall is a handler call that is still running after its timeout.
type OverdueCall struct {
	Subscriber string
	EventID    int64        // for a batch, that of its first event
	Ended      *atomic.Bool // set by the call, possibly before it is added
}

func (c OverdueCall) hasEnded() bool { return c.Ended.Load() }

// OverdueCalls lists the handler calls that have outlived their timeout. The dispatcher adds them
// through the calls' context, and the worker's health reads the list.
//
// It is safe for concurrent use. The zero value is an empty list.
type OverdueCalls struct {
	mu    sync.Mutex
	calls []OverdueCall
}

type overdueKey struct{}

// NewContext returns a context under which [AddOverdue] adds to c.
func (c *OverdueCalls) NewContext(ctx context.Context) context.Context {
	return context.WithValue(ctx, overdueKey{}, c)
}

// AddOverdue adds call to the list of ctx, if it has one.
func AddOverdue(ctx context.Context, call OverdueCall) {
	c, ok := ctx.Value(overdueKey{}).(*OverdueCalls)
	if !ok {
		return
	}
	c.mu.Lock()
	defer c.mu.Unlock()
	c.calls = append(slices.DeleteFunc(c.calls, OverdueCall.hasEnded), call)
}

// Oldest returns the first call that was added and has not ended, if there is one.
func (c *OverdueCalls) Oldest() (call OverdueCall, found bool) {
	c.mu.Lock()
	defer c.mu.Unlock()
	c.calls = slices.DeleteFunc(c.calls, OverdueCall.hasEnded)
	if len(c.calls) == 0 {
		return OverdueCall{}, false
	}
	return c.calls[0], true
}
