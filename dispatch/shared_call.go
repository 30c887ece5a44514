package dispatch

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"slices"
	"sync/atomic"
	"time"

	"github.com/outbox/outbox/event"
	"github.com/outbox/outbox/internal/lib/handlerctx"
	"github.com/outbox/outbox/internal/lib/timeout"
)

// sharedCall is one shared transaction.
type sharedCall struct {
	*SharedTx
	events  []*event.Event
	limited context.Context // ends at the timeout
	running atomic.Int64    // the index of the latest event whose handler may have started

	took      []time.Duration // of each handler that has ended
	committed bool
}

type sharedCallKey struct{}

// run waits for admission, and then for the transaction. It reports whether that has committed.
func (c *sharedCall) run(parent context.Context, stalled func(*event.Event)) (committed bool) {
	admitted, release, err := c.first.sharer.Admit(parent)
	if err != nil {
		return false
	}
	defer release()
	if c.Limit() < minShared { // Sharing was suspended during the wait.
		return false
	}
	ctx, cancel := timeout.Movable(admitted, sharedTimeout, errSharedTimeout, func(time.Duration) {})
	defer cancel()
	c.limited = ctx

	ended := make(chan error, 1)
	go c.callMiddleware(ctx, ended)
	select {
	case err = <-ended:
		if err == nil {
			c.sizer.committed(len(c.events), timeout.Elapsed(ctx))
			return true
		}
		// On a busy machine, the server's timeout can arrive before the timer of ctx fires.
		if timeout.Elapsed(ctx) >= sharedTimeout {
			err = errSharedTimeout
		}
	case <-ctx.Done():
		defer func() {
			running := c.events[c.running.Load()]
			stalled(running)
			c.awaitLate(ctx, running, ended)
		}()
	}
	if admitted.Err() == nil {
		c.recordFailure(len(c.events), cmp.Or(context.Cause(ctx), err))
	}
	return false
}

// awaitLate waits for a call whose transaction has timed out. It can hang outside any handler, in a
// middleware or a hook of the pool, so it is reported as overdue by itself.
func (c *sharedCall) awaitLate(ctx context.Context, running *event.Event, ended <-chan error) {
	select {
	case <-ended:
	case <-time.After(withGrace(c.subscriptionOf(running).timeout)):
		late := handlerctx.OverdueCall{Subscriber: c.d.logName(c.first.name), EventID: running.ID, Ended: new(atomic.Bool)}
		handlerctx.AddOverdue(ctx, late)
		<-ended
		late.Ended.Store(true)
	}
}

// callMiddleware sends nil on ended only if the transaction has committed, whatever the middleware
// makes of its result. It also sends after a panic or a runtime.Goexit.
func (c *sharedCall) callMiddleware(ctx context.Context, ended chan<- error) {
	failure := errNotShared
	defer func() {
		value := recover()
		if value != nil {
			failure = fmt.Errorf("panic: %v", value)
		}
		ended <- failure
	}()
	err := c.subscriptionOf(c.events[0]).callShared(context.WithValue(ctx, sharedCallKey{}, c), slices.Clone(c.events))
	if err != nil || c.committed {
		failure = err
	}
}

// transactShared is the [BatchFunc] that middleware wraps for a shared transaction.
func transactShared(ctx context.Context, events []*event.Event) error {
	c, ok := ctx.Value(sharedCallKey{}).(*sharedCall)
	if !ok || !slices.EqualFunc(events, c.events, sameEvent) {
		return fmt.Errorf("%w: a middleware has replaced the context or the events; it must pass on all events, in order and in one call", errors.ErrUnsupported)
	}
	ctx, cancel := context.WithCancel(ctx)
	defer cancel()
	unregister := context.AfterFunc(c.limited, cancel) // A middleware may have detached ctx.
	defer unregister()
	ctx = context.WithValue(ctx, completionKey{}, &Completion{Subscriber: c.first.name, Timeout: sharedTimeout})
	err := c.first.sharer.ShareTx(ctx, events, func(ctx context.Context) error { return c.callHandlers(ctx, events) })
	c.committed = err == nil
	return err
}

// callHandlers gives each event its own context. Its subscription's timeout applies too.
func (c *sharedCall) callHandlers(ctx context.Context, events []*event.Event) error {
	for i, e := range events {
		c.running.Store(int64(i)) // before the check, so that a timeout cannot miss a starting handler
		if err := c.limited.Err(); err != nil {
			return err
		}
		sub := c.subscriptionOf(c.events[i])
		var last result
		c.d.newCall(event.NewContext(ctx, e), sub, e).run(
			func(ctx context.Context) result { return sub.classify(ctx, sub.bare.Handle(ctx, e)) },
			func(res result, took time.Duration) {
				last = res
				c.took = append(c.took, took)
			})
		if last.verdict != ResultDelivered {
			return handlerFailure{e.ID, last.text}
		}
	}
	return nil
}

// handlerFailure is the error of a shared transaction in which a handler has failed.
type handlerFailure struct {
	id   int64
	text string
}

func (f handlerFailure) Error() string { return fmt.Sprintf("event %d: %s", f.id, f.text) }

// FailedEventID is for package outboxtest.
func (f handlerFailure) FailedEventID() int64 { return f.id }
