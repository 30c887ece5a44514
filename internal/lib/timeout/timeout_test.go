package timeout_test

import (
	"context"
	"errors"
	"testing"
	"testing/synctest"
	"time"

	"github.com/outbox/outbox/internal/lib/timeout"
)

// expectEnd checks when and how ctx and a context derived from it end. The clock is simulated.
func expectEnd(t *testing.T, ctx context.Context, after time.Duration, cause error) {
	t.Helper()
	want := time.Now().Add(after)
	derived, cancel := context.WithCancel(ctx)
	defer cancel()
	if deadline, _ := derived.Deadline(); !deadline.Equal(want) {
		t.Errorf("the deadline is in %s, want %s", time.Until(deadline), after)
	}
	<-derived.Done()
	for _, c := range []context.Context{ctx, derived} {
		if !time.Now().Equal(want) || c.Err() != context.DeadlineExceeded || context.Cause(c) != cause {
			t.Errorf("it ended %s late, with %v and the cause %v", time.Since(want), c.Err(), context.Cause(c))
		}
	}
}

func TestPerWait(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		outer, cancel := timeout.PerWait(t.Context(), 3*time.Second)
		defer cancel()
		inner, cancel := timeout.PerWait(outer, 2*time.Second)
		defer cancel()
		for range 10 {
			<-time.After(time.Second)
			timeout.Progress(inner)
		}
		expectEnd(t, inner, 2*time.Second, context.DeadlineExceeded)
		expectEnd(t, outer, time.Second, context.DeadlineExceeded)
	})
}

func TestMovable(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		cause := errors.New("too slow")
		var reported time.Duration
		ctx, cancel := timeout.Movable(t.Context(), 3*time.Second, cause, func(left time.Duration) { reported = left })
		defer cancel()
		<-time.After(2 * time.Second)
		timeout.Restart(ctx)
		<-time.After(time.Second)
		resume := timeout.Suspend(ctx)
		resumeAgain := timeout.Suspend(ctx)
		<-time.After(time.Hour)
		resume()
		resumeAgain()
		timeout.Progress(ctx) // A handler's statements do not extend its call.
		if reported != 2*time.Second || timeout.Elapsed(ctx) != 3*time.Second {
			t.Errorf("%s are left, and %s have elapsed, want 2s and 3s: a restart does not undo the time before it", reported, timeout.Elapsed(ctx))
		}
		expectEnd(t, ctx, 2*time.Second, cause)
	})
}

func TestCancelledContextDoesNotMove(t *testing.T) {
	ctx, cancel := timeout.Movable(t.Context(), time.Hour, errors.New("too slow"), func(time.Duration) { t.Error("it moved") })
	cancel()
	timeout.Restart(ctx)
	if ctx.Err() != context.Canceled {
		t.Errorf("the error is %v", ctx.Err())
	}
}
