package dispatch_test

import (
	"context"
	"errors"
	"testing"
	"time"

	"github.com/outbox/outbox/dispatch"
	"github.com/outbox/outbox/event"
	"github.com/outbox/outbox/internal/lib/timeout"
)

// pool is a [dispatch.Admission] that admits a call after a wait, unless it is closed.
type pool struct {
	wait   time.Duration
	closed bool
	inUse  int
}

func (p *pool) Admit(ctx context.Context) (context.Context, func(), error) {
	time.Sleep(p.wait)
	if p.closed {
		return nil, nil, errors.New("the pool is closed")
	}
	p.inUse++
	return ctx, func() { p.inUse-- }, nil
}

func TestAdmission(t *testing.T) {
	t.Parallel()
	inFakeTime(t, "waits for a connection count neither for the timeout nor as the call's time", func(t *testing.T) {
		d, seen := newObserved(t, dispatch.Config{})
		connections := &pool{wait: time.Hour}
		subscribe(t, d, "ledger", func(ctx context.Context, _ *event.Event) error {
			wantEqual(t, "connections in use during the call", connections.inUse, 1)
			resume := timeout.Suspend(ctx)
			time.Sleep(time.Hour)
			resume()
			time.Sleep(time.Second)
			return ctx.Err()
		}, dispatch.WithAdmission(connections))
		wantEqual(t, "outcome", d.Dispatch(t.Context(), 0, newEvent()).Kind, dispatch.Delivered)
		wantEqual(t, "duration of the call", seen.calls[0].Took, time.Second)
		wantEqual(t, "connections in use after the call", connections.inUse, 0)
		wantEqual(t, "log", seen.String(), "")
	})
	inFakeTime(t, "an event that is not admitted stays untouched", func(t *testing.T) {
		d, seen := newObserved(t, dispatch.Config{})
		subscribe(t, d, "ledger", succeed, dispatch.WithAdmission(&pool{closed: true}))
		wantEqual(t, "outcome", d.Dispatch(t.Context(), 0, newEvent()).Kind, dispatch.Untouched)
		wantEqual(t, "calls", seen.calls, nil)
	})
	inFakeTime(t, "a handler with backpressure still has no timeout", func(t *testing.T) {
		d := newDispatcher(t, dispatch.Config{})
		p := make(pipe)
		must(t, d.Subscribe(eventType, "printer", p, dispatch.WithAdmission(&pool{})))
		time.AfterFunc(time.Hour, func() { close(p) })
		wantEqual(t, "outcome", d.Dispatch(t.Context(), 0, newEvent()).Kind, dispatch.Delivered)
	})
}
