package dispatch_test

import (
	"context"
	"errors"
	"runtime"
	"slices"
	"strings"
	"testing"
	"testing/synctest"
	"time"

	"github.com/outbox/outbox/dispatch"
	"github.com/outbox/outbox/event"
)

type batchFunc func(context.Context, []*event.Event) error

func (f batchFunc) Handle(ctx context.Context, e *event.Event) error {
	return f(ctx, []*event.Event{e})
}

func (f batchFunc) HandleBatch(ctx context.Context, events []*event.Event) error {
	return f(ctx, events)
}

type backPressuredBatches struct{ batchFunc }

func (backPressuredBatches) BackPressure() bool { return true }

// deliverBatch delivers one event of each type, each in its own aggregate.
func deliverBatch(ctx context.Context, d *dispatch.Dispatcher, types ...string) (outcomes []dispatch.Outcome) {
	events := make([]*event.Event, len(types))
	for i := range events {
		events[i] = newEvent()
		events[i].Type = types[i]
	}
	d.DeliverBatch(ctx, 0, events, func(o []dispatch.Outcome) { outcomes = o })
	return outcomes
}

func TestSubscriptionsShareBatchCalls(t *testing.T) {
	t.Parallel()
	var sizes []int
	var funcs []batchFunc // the same code, but different handlers
	for _, sign := range []int{1, -1} {
		funcs = append(funcs, func(_ context.Context, events []*event.Event) error {
			sizes = append(sizes, sign*len(events))
			return nil
		})
	}
	pointer := &struct{ batchFunc }{funcs[0]}
	type value struct {
		*batchHolder
		n int
	}
	holder := &batchHolder{funcs[0]}
	for name, c := range map[string]struct {
		a, b    dispatch.Handler
		timeout time.Duration
		want    []int
	}{
		"one function":    {funcs[0], funcs[0], dispatch.DefaultTimeout, []int{4}},
		"one pointer":     {pointer, pointer, dispatch.DefaultTimeout, []int{4}},
		"equal values":    {value{holder, 1}, value{holder, 1}, dispatch.DefaultTimeout, []int{4}},
		"two functions":   {funcs[0], funcs[1], dispatch.DefaultTimeout, []int{1, -2, 1}},
		"another timeout": {pointer, pointer, time.Hour, []int{1, 2, 1}},
	} {
		sizes = nil
		d := newDispatcher(t, dispatch.Config{})
		if err := errors.Join(d.Subscribe("A", "s", c.a), d.Subscribe("B", "s", c.b, dispatch.WithTimeout(c.timeout))); err != nil {
			t.Fatal(err)
		}
		deliverBatch(t.Context(), d, "A", "B", "B", "A")
		if !slices.Equal(sizes, c.want) {
			t.Errorf("%s: calls of %v events, want %v", name, sizes, c.want)
		}
	}
}

type batchHolder struct{ batchFunc }

type unwrapPanics struct{ error }

func (unwrapPanics) Unwrap() error { panic("in Unwrap") }

func TestBatchesFollowTheRulesOfCalls(t *testing.T) {
	t.Parallel()
	after := func(d time.Duration) batchFunc {
		return func(ctx context.Context, _ []*event.Event) error { time.Sleep(d); return ctx.Err() }
	}
	for name, c := range map[string]struct {
		handler      dispatch.Handler
		kind         dispatch.Kind
		text, logged string
	}{
		"timeout":                 {after(time.Minute), dispatch.Retry, "timed out after 30s: ", "handler_exceeds_its_timeout"},
		"timeout before shutdown": {after(2 * time.Hour), dispatch.Retry, "timed out after 30s: ", "event_failed"},
		"back pressure":           {backPressuredBatches{after(time.Minute)}, dispatch.Delivered, "", "receiver_stalled"},
		"shutdown":                {backPressuredBatches{after(2 * time.Hour)}, dispatch.Untouched, "", "event_interrupted"},
		"panic":                   {batchFunc(func(context.Context, []*event.Event) error { panic("oh") }), dispatch.Retry, "panic: oh", "handler_panicked"},
		"goexit":                  {batchFunc(func(context.Context, []*event.Event) error { runtime.Goexit(); return nil }), dispatch.Retry, "handler ended", "event_failed"},
		"panic of the error": {
			batchFunc(func(context.Context, []*event.Event) error { return unwrapPanics{errors.New("no")} }), dispatch.Retry, "panic: in Unwrap", "handler_panicked",
		},
	} {
		t.Run(name, func(t *testing.T) {
			t.Parallel()
			synctest.Test(t, func(t *testing.T) {
				var log logBuffer
				d := newDispatcher(t, dispatch.Config{Log: log.logger()})
				if err := d.Subscribe("A", "s", c.handler); err != nil {
					t.Fatal(err)
				}
				ctx, cancel := context.WithTimeout(t.Context(), time.Hour)
				defer cancel()
				for _, o := range deliverBatch(ctx, d, "A", "A") {
					if o.Kind != c.kind || !strings.HasPrefix(o.Error, c.text) {
						t.Errorf("%+v", o)
					}
				}
				if len(log.lines(t, c.logged)) == 0 {
					t.Errorf("no %s in %s", c.logged, &log)
				}
			})
		})
	}
}
