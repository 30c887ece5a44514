package dispatch

import (
	"context"
	"errors"
	"sync"
	"sync/atomic"

	"github.com/outbox/outbox/event"
)

var errRecovered = errors.New("the handler panicked or ended its goroutine, and a middleware hid that: let the middleware return an error")

// crashes keeps one middleware from reporting a delivery after it has recovered a panic. It holds
// the events whose latest call of the middleware's next handler did not return.
//
// The context cannot carry this, because a middleware may replace it, and because that would cost
// an allocation for each call. Until a call crashes, the only cost here is an atomic load.
type crashes struct {
	pending atomic.Bool // whether ids has an entry
	mu      sync.Mutex
	ids     map[int64]bool
}

func (c *crashes) add(id int64) {
	c.mu.Lock()
	defer c.mu.Unlock()
	if c.ids == nil {
		c.ids = make(map[int64]bool)
	}
	c.ids[id] = true
	c.pending.Store(true)
}

// take forgets an event's crash, and reports whether there was one.
func (c *crashes) take(id int64) (crashed bool) {
	if !c.pending.Load() {
		return false
	}
	c.mu.Lock()
	defer c.mu.Unlock()
	crashed = c.ids[id]
	delete(c.ids, id)
	c.pending.Store(len(c.ids) > 0)
	return crashed
}

// record notes how a call of the next handler has ended.
func (c *crashes) record(id int64, returned bool) {
	if returned {
		c.take(id)
	} else {
		c.add(id)
	}
}

// deliveredID returns the id of the event that a single call delivers. A middleware may have
// replaced either ctx or e.
func deliveredID(ctx context.Context, e *event.Event) int64 {
	if original, ok := event.FromContext(ctx); ok {
		return original.ID
	}
	return e.ID
}

// watch returns next as the middleware must call it.
func (c *crashes) watch(next Handler) HandlerFunc {
	return func(ctx context.Context, e *event.Event) error {
		returned := false
		defer func() {
			if !returned || c.pending.Load() {
				c.record(deliveredID(ctx, e), returned)
			}
		}()
		err := next.Handle(ctx, e)
		returned = !errors.Is(err, errRecovered) // An inner middleware may have recovered.
		return err
	}
}

// report returns the middleware's handler, with an error in place of a success that hides a crash.
func (c *crashes) report(wrapped Handler) HandlerFunc {
	return func(ctx context.Context, e *event.Event) (err error) {
		defer func() { // also forgets a crash that the middleware lets pass
			crashed := c.pending.Load() && c.take(deliveredID(ctx, e))
			if crashed && err == nil {
				err = errRecovered
			}
		}()
		return ofOneEvent(wrapped.Handle(ctx, e))
	}
}

// watchBatch is [crashes.watch] for batches.
func (c *crashes) watchBatch(next BatchFunc) BatchFunc {
	return func(ctx context.Context, events []*event.Event) error {
		returned := false
		defer func() {
			for _, e := range events {
				c.record(e.ID, returned)
			}
		}()
		err := next(ctx, events)
		returned = !errors.Is(err, errRecovered) // An inner middleware may have recovered.
		return err
	}
}

// reportBatch is [crashes.report] for batches. It also replaces a [BatchError], which could list a
// crashed event as delivered.
func (c *crashes) reportBatch(wrapped BatchFunc) BatchFunc {
	return func(ctx context.Context, events []*event.Event) (err error) {
		defer func() {
			for _, e := range events {
				crashed := c.take(e.ID)
				if crashed && (err == nil || batchErrorsOf(err) != nil) {
					err = errRecovered
				}
			}
		}()
		return wrapped(ctx, events)
	}
}
