package dispatch_test

import (
	"context"
	"fmt"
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

	stalledAfter := func(d *dispatch.Dispatcher, wait time.Duration) []dispatch.Stalled {
		time.Sleep(wait)
		synctest.Wait()
		return d.Stalled()
	}

	inFakeTime(t, "has no timeout, and a stall is logged once", func(t *testing.T) {
		d, p, logs := subscribed(t)
		stall := []dispatch.Stalled{{Subscriber: "printer", Since: time.Now()}}
		first := offer(t.Context(), d, 1)
		wantEqual(t, "stalls after 4 s", stalledAfter(d, 4*time.Second), nil)
		second := offer(t.Context(), d, 1)
		wantEqual(t, "stalls 5 s after the first call", stalledAfter(d, time.Second), stall)
		third := offer(t.Context(), d, 1)
		wantEqual(t, "stalls after an hour", stalledAfter(d, time.Hour), stall)
		wantContains(t, "lines of receiver_stalled", fmt.Sprint(logs.lines(t, "receiver_stalled")), "subscriber:shop/printer")
		wantEqual(t, "lines of receiver_resumed during the stall", logs.levels(t, "receiver_resumed"), "")
		for range 3 {
			p <- struct{}{}
			wantEqual(t, "stalls while the receiver reads", stalledAfter(d, 0), nil)
		}
		wantEqual(t, "outcomes", kindsOf([]dispatch.Outcome{<-first, <-second, <-third}), "delivered delivered delivered")
		wantEqual(t, "stalls while no call waits", stalledAfter(d, time.Hour), nil)
		wantEqual(t, "lines of receiver_stalled", logs.levels(t, "receiver_stalled"), "warn")
		wantEqual(t, "lines of receiver_resumed", logs.levels(t, "receiver_resumed"), "info")
		wantContains(t, "log", logs.String(), `"stalled_for_ms":3605000,`)
		wantEqual(t, "lines of handler_exceeds_its_timeout", logs.levels(t, "handler_exceeds_its_timeout"), "")
	})

	inFakeTime(t, "a slow receiver is not stalled", func(t *testing.T) {
		d, p, logs := subscribed(t)
		outcomes := offer(t.Context(), d, 100)
		for range 100 {
			time.Sleep(4900 * time.Millisecond)
			p <- struct{}{}
			wantEqual(t, "outcome", (<-outcomes).Kind, dispatch.Delivered)
		}
		wantEqual(t, "log", logs.String(), "")
	})

	inFakeTime(t, "a stall begins at the last progress", func(t *testing.T) {
		d, p, _ := subscribed(t)
		offer(t.Context(), d, 2)
		time.Sleep(time.Second)
		p <- struct{}{}
		stall := []dispatch.Stalled{{Subscriber: "printer", Since: time.Now()}}
		wantEqual(t, "stalls after 5 s", stalledAfter(d, 5*time.Second), stall)
	})

	inFakeTime(t, "each new stall is logged", func(t *testing.T) {
		d, p, logs := subscribed(t)
		outcomes := offer(t.Context(), d, 3)
		for range 3 {
			time.Sleep(time.Minute)
			p <- struct{}{}
			<-outcomes
		}
		wantEqual(t, "lines of receiver_stalled", logs.levels(t, "receiver_stalled"), "warn warn warn")
		wantEqual(t, "lines of receiver_resumed", logs.levels(t, "receiver_resumed"), "info info info")
	})

	inFakeTime(t, "a subscriber's types stall as one", func(t *testing.T) {
		d := newDispatcher(t, dispatch.Config{})
		p := make(pipe)
		must(t, d.Subscribe(eventType, "idle", p))
		must(t, d.Subscribe("Other", "printer", p))
		must(t, d.Subscribe(eventType, "printer", p))
		stall := []dispatch.Stalled{{Subscriber: "printer", Since: time.Now()}}
		go d.Dispatch(t.Context(), 1, newEvent())
		wantEqual(t, "stalls", stalledAfter(d, time.Minute), stall)
	})

	inFakeTime(t, "leaves events untouched at shutdown", func(t *testing.T) {
		d, _, logs := subscribed(t)
		ctx, shutdown := context.WithCancel(t.Context())
		outcomes := offer(ctx, d, 2)
		time.Sleep(time.Minute)
		shutdown()
		for range 2 {
			wantEqual(t, "outcome", (<-outcomes).Kind, dispatch.Untouched)
		}
		wantEqual(t, "lines of receiver_resumed", logs.levels(t, "receiver_resumed"), "")
		wantEqual(t, "stalls", d.Stalled(), nil)
	})

	inFakeTime(t, "WithTimeout overrides it", func(t *testing.T) {
		d, _, logs := subscribed(t, dispatch.WithTimeout(time.Minute))
		out := d.Dispatch(t.Context(), 0, newEvent())
		wantEqual(t, "outcome", out.Kind, dispatch.Retry)
		wantEqual(t, "error", out.Error, "timed out after 1m0s: context deadline exceeded")
		wantEqual(t, "lines of receiver_stalled", logs.levels(t, "receiver_stalled"), "")
		wantEqual(t, "stalls", d.Stalled(), nil)
	})
}
