package dispatch_test

import (
	"context"
	"errors"
	"fmt"
	"net"
	"testing"
	"time"

	"github.com/outbox/outbox/dispatch"
	"github.com/outbox/outbox/event"
)

func TestScopesOfFailure(t *testing.T) {
	t.Parallel()
	no := errors.New("no")
	for name, c := range map[string]struct {
		err         error
		scope       dispatch.Scope
		free, pause time.Duration // free is the delay of an attempt that does not count
	}{
		"plain":               {no, dispatch.ScopeEvent, 0, 0},
		"retry after":         {dispatch.RetryAfter(time.Hour, no), dispatch.ScopeEvent, time.Hour, 0},
		"permanent outweighs": {dispatch.Blocked(dispatch.Permanent(no)), dispatch.ScopeEvent, 0, 0},
		"blocked":             {fmt.Errorf("send: %w", dispatch.Blocked(no)), dispatch.ScopeDestination, 5 * time.Second, 0},
		"blocked for long":    {dispatch.RetryAfter(time.Hour, dispatch.Blocked(no)), dispatch.ScopeDestination, time.Hour, 0},
		"perhaps blocked":     {dispatch.PerhapsBlocked(no), dispatch.ScopeDestination, 0, 0},
		"outermost mark":      {dispatch.Blocked(dispatch.Unavailable(no)), dispatch.ScopeDestination, 5 * time.Second, 0},
		"overloaded":          {dispatch.Overloaded(no), dispatch.ScopeReceiver, time.Second, 0},
		"throttled":           {dispatch.Throttled(-1, no), dispatch.ScopeRate, time.Second, 0},
		"throttled for long":  {dispatch.Throttled(time.Hour, no), dispatch.ScopeRate, time.Hour, time.Hour},
		"unavailable":         {dispatch.Unavailable(no), dispatch.ScopeReceiver, time.Second, 0},
		"network":             {&net.OpError{Op: "read", Err: no}, dispatch.ScopeReceiver, 0, 0},
	} {
		d, err := dispatch.New(dispatch.Config{})
		if err == nil {
			err = d.Subscribe("Paid", "mail", dispatch.HandlerFunc(func(context.Context, *event.Event) error { return c.err }))
		}
		if err != nil {
			t.Fatal(err)
		}
		o := d.Dispatch(t.Context(), 0, &event.Event{Type: "Paid", Attempt: 1})
		if o.Scope != c.scope || dispatch.ScopeOf(c.err) != c.scope || o.Free != (c.free > 0) || o.Free && o.Delay != c.free || o.Pause != c.pause {
			t.Errorf("%s: %+v", name, o)
		}
	}
	if err := errors.Join(dispatch.Blocked(nil), dispatch.Overloaded(nil), dispatch.Throttled(time.Second, nil)); err != nil {
		t.Errorf("a wrapper turned nil into an error: %v", err)
	}
}
