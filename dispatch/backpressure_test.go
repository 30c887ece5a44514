package dispatch_test

import (
	"context"
	"testing"
	"testing/synctest"
	"time"

	"github.com/outbox/outbox/dispatch"
	"github.com/outbox/outbox/event"
)

// pipe is a handler whose calls block until the test sends to the channel.
type pipe chan struct{}

func (p pipe) BackPressure() bool { return true }

func (p pipe) Handle(ctx context.Context, _ *event.Event) error {
	select {
	case <-p:
		return nil
	case <-ctx.Done():
		return ctx.Err()
	}
}

func TestBackPressure(t *testing.T) {
	t.Parallel()
	// offer dispatches n events concurrently, and returns a channel of their outcomes.
	offer := func(ctx context.Context, d *dispatch.Dispatcher, n int) <-chan dispatch.Outcome {
		outcomes := make(chan dispatch.Outcome, n)
		for range n {
			go func() { outcomes <- d.Dispatch(ctx, 0, newEvent()) }()
		}
		return outcomes
	}
	subscribed := func(t *testing.T, opts ...dispatch.SubscribeOption) (*dispatch.Dispatcher, pipe, *logBuffer) {
		t.Helper()
		p := make(pipe)
		logs := &logBuffer{}
		d := newDispatcher(t, dispatch.Config{Group: "shop", Retry: oneMinute(), Log: logs.logger()})
		if err := d.Subscribe(eventType, "printer", p, opts...); err != nil {
			t.Fatal(err)
		}
		return d, p, logs
	}

	t.Run("has no timeout, and a stall is logged once", func(t *testing.T) {
		t.Parallel()
		synctest.Test(t, func(t *testing.T) {
			d, p, logs := subscribed(t)
			began := time.Now()
			outcomes := offer(t.Context(), d, 3)
			time.Sleep(4 * time.Second)
			synctest.Wait()
			if s := d.Stalled(); len(s) != 0 {
				t.Errorf("after 4 s: %v", s)
			}
			time.Sleep(time.Hour)
			synctest.Wait()
			if s := d.Stalled(); len(s) != 1 || s[0] != (dispatch.Stalled{Subscriber: "printer", Since: began}) {
				t.Errorf("after an hour: %v", s)
			}
			if lines := logs.lines(t, "receiver_stalled"); len(lines) != 1 || lines[0]["subscriber"] != "shop/printer" || len(logs.lines(t, "receiver_resumed")) != 0 {
				t.Errorf("log: %s", logs)
			}
			for range 3 {
				p <- struct{}{}
				if out := <-outcomes; out.Kind != dispatch.Delivered {
					t.Errorf("%+v", out)
				}
				if s := d.Stalled(); len(s) != 0 {
					t.Errorf("while it reads: %v", s)
				}
			}
			time.Sleep(time.Hour) // an idle receiver is not stalled
			synctest.Wait()
			if s := d.Stalled(); len(s) != 0 {
				t.Errorf("while idle: %v", s)
			}
			if lines := logs.lines(t, "receiver_resumed"); len(lines) != 1 || lines[0]["stalled_for_ms"] != 3604000.0 ||
				len(logs.lines(t, "receiver_stalled")) != 1 || len(logs.lines(t, "handler_exceeds_its_timeout")) != 0 {
				t.Errorf("log: %s", logs)
			}
		})
	})

	t.Run("a slow receiver is not stalled", func(t *testing.T) {
		t.Parallel()
		synctest.Test(t, func(t *testing.T) {
			d, p, logs := subscribed(t)
			outcomes := offer(t.Context(), d, 100)
			for range 100 {
				time.Sleep(4900 * time.Millisecond)
				p <- struct{}{}
				if out := <-outcomes; out.Kind != dispatch.Delivered {
					t.Errorf("%+v", out)
				}
			}
			if logs.String() != "" {
				t.Errorf("log: %s", logs)
			}
		})
	})

	t.Run("each new stall is logged", func(t *testing.T) {
		t.Parallel()
		synctest.Test(t, func(t *testing.T) {
			d, p, logs := subscribed(t)
			outcomes := offer(t.Context(), d, 3)
			for range 3 {
				time.Sleep(time.Minute)
				p <- struct{}{}
				<-outcomes
			}
			if len(logs.lines(t, "receiver_stalled")) != 3 || len(logs.lines(t, "receiver_resumed")) != 3 {
				t.Errorf("log: %s", logs)
			}
		})
	})

	t.Run("leaves events untouched at shutdown", func(t *testing.T) {
		t.Parallel()
		synctest.Test(t, func(t *testing.T) {
			d, _, logs := subscribed(t)
			ctx, shutdown := context.WithCancel(t.Context())
			outcomes := offer(ctx, d, 2)
			time.Sleep(time.Minute)
			shutdown()
			for range 2 {
				if out := <-outcomes; out.Kind != dispatch.Untouched {
					t.Errorf("%+v", out)
				}
			}
			if len(logs.lines(t, "receiver_resumed")) != 0 || len(d.Stalled()) != 0 {
				t.Errorf("%v, log: %s", d.Stalled(), logs)
			}
		})
	})

	t.Run("WithTimeout overrides it", func(t *testing.T) {
		t.Parallel()
		synctest.Test(t, func(t *testing.T) {
			d, _, logs := subscribed(t, dispatch.WithTimeout(time.Minute))
			if out := d.Dispatch(t.Context(), 0, newEvent()); out.Kind != dispatch.Retry || out.Error != "timed out after 1m0s: context deadline exceeded" {
				t.Errorf("%+v", out)
			}
			if len(logs.lines(t, "receiver_stalled")) != 0 || len(d.Stalled()) != 0 {
				t.Errorf("log: %s", logs)
			}
		})
	})
}
