// Package timeout provides contexts whose deadline can move.
//
// [PerWait] limits each wait in a chain of statements, instead of their sum. [Movable] limits a
// handler's call, whose waits for a connection do not count.
package timeout

import (
	"context"
	"sync"
	"time"
)

// forever is the time that is left while a timeout is suspended.
const forever = 100 * 365 * 24 * time.Hour

// clock is like the result of [context.WithTimeoutCause], except that its deadline can move.
type clock struct {
	context.Context // carries the values and the cause

	// signal ends with Context. Done returns its channel, so that package context does not
	// recognise Context, and asks Err for the error of a derived context.
	signal context.Context
	limit  time.Duration
	cause  error
	onMove func(left time.Duration)

	mu       sync.Mutex
	timer    *time.Timer
	deadline time.Time
	began    time.Time // moves forward by the length of each suspension
}

type (
	perWaitKey struct{}
	movableKey struct{}
)

func newClock(parent context.Context, limit time.Duration, cause error, onMove func(time.Duration)) (*clock, context.CancelFunc) {
	inner, cancel := context.WithCancelCause(parent)
	signal, cancelSignal := context.WithCancel(inner)
	c := &clock{Context: inner, signal: signal, limit: limit, cause: cause, onMove: onMove}
	c.began = time.Now()
	c.deadline = c.began.Add(limit)
	c.timer = time.AfterFunc(limit, func() { cancel(cause) })
	return c, func() {
		c.mu.Lock()
		defer c.mu.Unlock()
		c.timer.Stop()
		cancel(nil)
		cancelSignal()
	}
}

// PerWait returns a context that ends when limit has passed since the last call of [Progress].
func PerWait(parent context.Context, limit time.Duration) (context.Context, context.CancelFunc) {
	c, cancel := newClock(parent, limit, context.DeadlineExceeded, func(time.Duration) {})
	outer, _ := parent.Value(perWaitKey{}).([]*clock)
	c.Context = context.WithValue(c.Context, perWaitKey{}, append([]*clock{c}, outer...))
	return c, cancel
}

// Progress restarts all timeouts of [PerWait] in ctx. Call it before each wait for the server.
func Progress(ctx context.Context) {
	timeouts, _ := ctx.Value(perWaitKey{}).([]*clock)
	for _, c := range timeouts {
		c.move(c.limit)
	}
}

// Movable returns a context that ends with cause after limit, not counting the time for which it is
// suspended. onMove is called whenever the deadline moves, but never after the context has ended.
func Movable(parent context.Context, limit time.Duration, cause error, onMove func(left time.Duration)) (context.Context, context.CancelFunc) {
	c, cancel := newClock(parent, limit, cause, onMove)
	// Package context would start a goroutine for each statement that runs under c itself.
	ctx, cancelChild := context.WithCancel(c)
	return context.WithValue(ctx, movableKey{}, c), func() {
		cancelChild()
		cancel()
	}
}

// Suspend stops the clock of the [Movable] timeout in ctx, if there is one, until resume is called.
func Suspend(ctx context.Context) (resume func()) {
	c, ok := ctx.Value(movableKey{}).(*clock)
	if !ok {
		return func() {}
	}
	left := c.move(forever)
	if left > c.limit { // Another goroutine has suspended it, and will resume it.
		return func() {}
	}
	suspendedAt := time.Now()
	return func() {
		c.move(left)
		c.mu.Lock()
		defer c.mu.Unlock()
		c.began = c.began.Add(time.Since(suspendedAt))
	}
}

// Restart gives the [Movable] timeout in ctx, if there is one, its full time again.
func Restart(ctx context.Context) {
	if c, ok := ctx.Value(movableKey{}).(*clock); ok {
		c.move(c.limit)
	}
}

// move sets the time that is left, unless the context has ended. It returns the previous value.
func (c *clock) move(left time.Duration) (previous time.Duration) {
	c.mu.Lock()
	defer c.mu.Unlock()
	previous = time.Until(c.deadline)
	running := c.timer.Stop()
	if running {
		c.deadline = time.Now().Add(left)
		c.timer.Reset(left)
		c.onMove(left)
	}
	return previous
}

// Elapsed returns how long the [Movable] timeout in ctx has run, across restarts and without its
// past suspensions. ctx must have one.
func Elapsed(ctx context.Context) time.Duration {
	c := ctx.Value(movableKey{}).(*clock)
	c.mu.Lock()
	defer c.mu.Unlock()
	return max(0, time.Since(c.began))
}

// Deadline implements [context.Context].
func (c *clock) Deadline() (time.Time, bool) {
	outer, ok := c.Context.Deadline()
	c.mu.Lock()
	defer c.mu.Unlock()
	if ok && outer.Before(c.deadline) {
		return outer, true
	}
	return c.deadline, true
}

// Done implements [context.Context].
func (c *clock) Done() <-chan struct{} { return c.signal.Done() }

// Err implements [context.Context].
func (c *clock) Err() error {
	err := c.signal.Err()
	if err != nil && context.Cause(c.signal) == c.cause {
		return context.DeadlineExceeded
	}
	return err
}

// AfterFunc lets package context derive a context without starting a goroutine.
func (c *clock) AfterFunc(f func()) (stop func() bool) { return context.AfterFunc(c.signal, f) }
