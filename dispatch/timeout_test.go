package dispatch_test

import (
	"context"
	"errors"
	"math"
	"testing"
	"testing/synctest"
	"time"

	"github.com/outbox/outbox/dispatch"
	"github.com/outbox/outbox/event"
	"github.com/outbox/outbox/internal/lib/handlerctx"
)

// The tests in this file use synctest's fake clock, so they never wait in real time.

func untilCancelled(ctx context.Context, _ *event.Event) error {
	<-ctx.Done()
	return ctx.Err()
}

// ignoreContextFor returns a handler that sleeps for d, even if it is cancelled, and returns err.
func ignoreContextFor(d time.Duration, err error) dispatch.HandlerFunc {
	return func(context.Context, *event.Event) error {
		time.Sleep(d)
		return err
	}
}

func TestTimeout(t *testing.T) {
	t.Parallel()

	t.Run("is a failure that says so", func(t *testing.T) {
		t.Parallel()
		synctest.Test(t, func(t *testing.T) {
			logs := &logBuffer{}
			d := newDispatcher(t, dispatch.Config{Retry: oneMinute(), Timeout: 5 * time.Second, Log: logs.logger()})
			subscribe(t, d, "a", untilCancelled)
			began := time.Now()
			out := d.Dispatch(t.Context(), 0, newEvent())
			if took := time.Since(began); took != 5*time.Second {
				t.Errorf("the call took %s, want its timeout of 5s", took)
			}
			wantEqual(t, "outcome", out.Kind, dispatch.Retry)
			wantEqual(t, "error", out.Error, "timed out after 5s: context deadline exceeded")
			if n := len(logs.lines(t, "handler_exceeds_its_timeout")); n != 0 {
				t.Errorf("a handler that obeys was warned about %d times", n)
			}
		})
	})

	t.Run("defaults to 30 s", func(t *testing.T) {
		t.Parallel()
		synctest.Test(t, func(t *testing.T) {
			d := newDispatcher(t, dispatch.Config{})
			subscribe(t, d, "a", untilCancelled)
			wantContains(t, "error", d.Dispatch(t.Context(), 0, newEvent()).Error, "timed out after 30s")
		})
	})

	t.Run("belongs to the subscriber", func(t *testing.T) {
		t.Parallel()
		synctest.Test(t, func(t *testing.T) {
			d := newDispatcher(t, dispatch.Config{Timeout: time.Second})
			subscribe(t, d, "short", ignoreContextFor(2*time.Second, errBoom))
			subscribe(t, d, "long", func(ctx context.Context, _ *event.Event) error {
				select {
				case <-time.After(3 * time.Second):
					return nil
				case <-ctx.Done():
					return ctx.Err()
				}
			}, dispatch.WithTimeout(time.Minute))
			if out := d.Dispatch(t.Context(), 0, newEvent()); out.Error != "timed out after 1s: boom" {
				t.Errorf("outcome = %+v, want a failure at the default timeout of 1s", out)
			}
			if out := d.Dispatch(t.Context(), 1, newEvent()); out.Kind != dispatch.Delivered {
				t.Errorf("outcome = %+v, want it delivered within its own timeout", out)
			}
		})
	})

	t.Run("does not soften a permanent error", func(t *testing.T) {
		t.Parallel()
		synctest.Test(t, func(t *testing.T) {
			d := newDispatcher(t, dispatch.Config{Timeout: time.Second})
			subscribe(t, d, "a", ignoreContextFor(2*time.Second, dispatch.Permanent(errBoom)))
			out := d.Dispatch(t.Context(), 0, newEvent())
			wantEqual(t, "outcome", out.Kind, dispatch.Dead)
		})
	})
}

func TestAHandlerThatIgnoresItsTimeout(t *testing.T) {
	t.Parallel()

	for name, tc := range map[string]struct {
		returns error
		kind    dispatch.Kind
	}{
		"is waited for, warned about once, and succeeds if it succeeds": {nil, dispatch.Delivered},
		"is waited for, warned about once, and fails if it fails":       {errBoom, dispatch.Retry},
	} {
		t.Run(name, func(t *testing.T) {
			t.Parallel()
			synctest.Test(t, func(t *testing.T) {
				logs := &logBuffer{}
				d := newDispatcher(t, dispatch.Config{Group: "shop", Timeout: time.Second, Log: logs.logger()})
				subscribe(t, d, "deaf", ignoreContextFor(time.Hour, tc.returns))
				began := time.Now()
				out := d.Dispatch(t.Context(), 0, newEvent())
				if took := time.Since(began); took != time.Hour {
					t.Errorf("Dispatch returned after %s", took)
				}
				wantEqual(t, "outcome", out.Kind, tc.kind)
				lines := logs.lines(t, "handler_exceeds_its_timeout")
				if len(lines) != 1 || lines[0]["subscriber"] != "shop/deaf" || lines[0]["timeout"] != "1s" || lines[0]["event_id"] != 42.0 {
					t.Errorf("log = %s, want one warning with the subscriber, its timeout and the event", logs)
				}
			})
		})
	}

	t.Run("is warned about while it still runs", func(t *testing.T) {
		t.Parallel()
		synctest.Test(t, func(t *testing.T) {
			logs := &logBuffer{}
			d := newDispatcher(t, dispatch.Config{Timeout: time.Second, Log: logs.logger()})
			release := make(chan struct{})
			subscribe(t, d, "stuck", func(context.Context, *event.Event) error { <-release; return nil })
			go d.Dispatch(t.Context(), 0, newEvent())
			time.Sleep(time.Minute)
			synctest.Wait()
			if len(logs.lines(t, "handler_exceeds_its_timeout")) != 1 {
				t.Errorf("log = %s, want one handler_exceeds_its_timeout", logs)
			}
			close(release)
		})
	})

	t.Run("does not disturb the events that follow", func(t *testing.T) {
		t.Parallel()
		synctest.Test(t, func(t *testing.T) {
			logs := &logBuffer{}
			d := newDispatcher(t, dispatch.Config{Timeout: time.Second, Log: logs.logger()})
			subscribe(t, d, "a", func(_ context.Context, e *event.Event) error {
				if e.ID%2 == 1 {
					time.Sleep(time.Minute)
				}
				return nil
			})
			for id := range int64(20) {
				e := newEvent()
				e.ID = id
				if out := d.Dispatch(t.Context(), 0, e); out.Kind != dispatch.Delivered {
					t.Fatalf("event %d: %+v", id, out)
				}
			}
			lines := logs.lines(t, "handler_exceeds_its_timeout")
			if len(lines) != 10 {
				t.Fatalf("got %d warnings, want one for each of the 10 slow calls", len(lines))
			}
			for i, line := range lines {
				if line["event_id"] != float64(2*i+1) {
					t.Errorf("warning %d is about event %v", i, line["event_id"])
				}
			}
		})
	})
}

func TestShutdown(t *testing.T) {
	t.Parallel()

	// In each case the shutdown comes after ten seconds and the default timeout is a minute.
	for _, tc := range []struct {
		name    string
		handler dispatch.HandlerFunc
		timeout time.Duration // 0 selects the default
		kind    dispatch.Kind
	}{
		{name: "a handler cut off leaves the event untouched", handler: untilCancelled, kind: dispatch.Untouched},
		{name: "an error that hides the cancellation does so too", handler: ignoreContextFor(11*time.Second, errBoom), kind: dispatch.Untouched},
		{name: "a permanent error after the cancellation does so too", handler: ignoreContextFor(11*time.Second, dispatch.Permanent(errBoom)), kind: dispatch.Untouched},
		{name: "a panic after the cancellation does so too", handler: func(ctx context.Context, _ *event.Event) error { <-ctx.Done(); panic("x") }, kind: dispatch.Untouched},
		{name: "a handler that succeeds all the same publishes", handler: ignoreContextFor(11*time.Second, nil), kind: dispatch.Delivered},
		{name: "an error before the cancellation counts", handler: ignoreContextFor(9*time.Second, errBoom), kind: dispatch.Retry},
		{name: "an own timeout before the cancellation counts", handler: ignoreContextFor(11*time.Second, errBoom), timeout: 5 * time.Second, kind: dispatch.Retry},
	} {
		t.Run(tc.name, func(t *testing.T) {
			t.Parallel()
			synctest.Test(t, func(t *testing.T) {
				logs := &logBuffer{}
				d := newDispatcher(t, dispatch.Config{Timeout: time.Minute, Log: logs.logger()})
				var opts []dispatch.SubscribeOption
				if tc.timeout > 0 {
					opts = append(opts, dispatch.WithTimeout(tc.timeout))
				}
				subscribe(t, d, "a", tc.handler, opts...)
				ctx, shutdown := context.WithCancelCause(t.Context())
				defer time.AfterFunc(10*time.Second, func() { shutdown(errors.New("shutting down")) }).Stop()
				out := d.Dispatch(ctx, 0, newEvent())
				wantEqual(t, "outcome", out.Kind, tc.kind)
				if out.Kind == dispatch.Untouched {
					wantEqual(t, "lines of event_interrupted", logs.levels(t, "event_interrupted"), "info")
					wantEqual(t, "lines of event_failed", logs.levels(t, "event_failed"), "")
				}
			})
		})
	}

	t.Run("nothing is called once it has begun", func(t *testing.T) {
		t.Parallel()
		d := newDispatcher(t, dispatch.Config{})
		subscribe(t, d, "a", func(context.Context, *event.Event) error {
			t.Error("the handler was called, want no call during a shutdown")
			return nil
		})
		ctx, cancel := context.WithCancel(t.Context())
		cancel()
		out := d.Dispatch(ctx, 0, newEvent())
		wantEqual(t, "outcome", out.Kind, dispatch.Untouched)
	})

	t.Run("a deadline of the caller's that is earlier than the timeout is a shutdown", func(t *testing.T) {
		t.Parallel()
		synctest.Test(t, func(t *testing.T) {
			d := newDispatcher(t, dispatch.Config{Timeout: time.Minute})
			subscribe(t, d, "a", untilCancelled)
			ctx, cancel := context.WithTimeout(t.Context(), time.Second)
			defer cancel()
			out := d.Dispatch(ctx, 0, newEvent())
			wantEqual(t, "outcome", out.Kind, dispatch.Untouched)
		})
	})
}

func TestLongestTimeoutIsNeverExceeded(t *testing.T) {
	t.Parallel()
	synctest.Test(t, func(t *testing.T) {
		var log logBuffer
		d := newDispatcher(t, dispatch.Config{Timeout: math.MaxInt64, Log: log.logger()})
		subscribe(t, d, "reports", func(context.Context, *event.Event) error {
			time.Sleep(time.Hour)
			return nil
		})
		d.Dispatch(t.Context(), 0, newEvent())
		if got := log.String(); got != "" {
			t.Errorf("got the log %s, want none for a call within its timeout", got)
		}
	})
}

func TestCallIsOverdueFromItsTimeoutUntilItsEnd(t *testing.T) {
	t.Parallel()
	synctest.Test(t, func(t *testing.T) {
		var calls handlerctx.OverdueCalls
		d := newDispatcher(t, dispatch.Config{Group: "shop"})
		subscribe(t, d, "quick", succeed)
		subscribe(t, d, "deaf", func(context.Context, *event.Event) error {
			time.Sleep(time.Hour)
			call, _ := calls.Oldest()
			wantEqual(t, "overdue subscriber", call.Subscriber, "shop/deaf")
			return nil
		})
		for _, subscriber := range []int{0, 1, 0} {
			d.Dispatch(calls.NewContext(t.Context()), subscriber, newEvent())
		}
		_, listed := calls.Oldest()
		wantEqual(t, "overdue after its end", listed, false)
	})
}
