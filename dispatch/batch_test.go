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
	deliverAndReport(ctx, d, events, func(o []dispatch.Outcome) { outcomes = o })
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
	waiting := &backPressuredBatches{funcs[0]}
	holder := &batchHolder{funcs[0]}
	for name, c := range map[string]struct {
		a, b    dispatch.Handler
		timeout time.Duration
		want    []int
	}{
		"one function":       {funcs[0], funcs[0], dispatch.DefaultTimeout, []int{4}},
		"one pointer":        {pointer, pointer, dispatch.DefaultTimeout, []int{4}},
		"equal values":       {value{holder, 1}, value{holder, 1}, dispatch.DefaultTimeout, []int{4}},
		"other values":       {value{holder, 1}, value{holder, 2}, dispatch.DefaultTimeout, []int{1, 2, 1}},
		"one has no timeout": {waiting, waiting, dispatch.DefaultTimeout, []int{1, 2, 1}},
		"two functions":      {funcs[0], funcs[1], dispatch.DefaultTimeout, []int{1, -2, 1}},
		"another timeout":    {pointer, pointer, time.Hour, []int{1, 2, 1}},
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
					wantEqual(t, "outcome", o.Kind, c.kind)
					if !strings.HasPrefix(o.Error, c.text) {
						t.Errorf("error = %q, want it to begin with %q", o.Error, c.text)
					}
				}
				if len(log.lines(t, c.logged)) == 0 {
					t.Errorf("no %s in %s", c.logged, &log)
				}
			})
		})
	}
}

// Events 1 to 3 go to one handler, and events 4 and 5 to another. Events 1, 2 and 4 have the same
// aggregate.
func TestFailureInABatchHoldsBackItsAggregate(t *testing.T) {
	t.Parallel()
	for _, tc := range []struct {
		name    string
		first   error // the result of the first handler
		kinds   string
		second  []int64 // the events that the second handler gets
		ofBatch bool
	}{
		{"nothing fails", nil, "delivered delivered delivered delivered delivered", []int64{4, 5}, false},
		{"event 1 fails", resultsOf(errBoom, nil, nil), "retry untouched delivered untouched delivered", []int64{5}, false},
		{"event 2 is dead", resultsOf(nil, dispatch.Permanent(errBoom), nil), "delivered dead delivered untouched delivered", []int64{5}, false},
		{"another aggregate fails", resultsOf(nil, nil, errBoom), "delivered delivered retry delivered delivered", []int64{4, 5}, false},
		{"the whole call fails", errBoom, "retry untouched retry untouched delivered", []int64{5}, true},
		{"the receiver fails", dispatch.Unavailable(errBoom), "retry untouched retry untouched delivered", []int64{5}, false},
	} {
		inFakeTime(t, tc.name, func(t *testing.T) {
			d, seen := newObserved(t, dispatch.Config{})
			var second broker
			must(t, d.Subscribe(eventType, "s", &refusing{tc.first}))
			must(t, d.Subscribe("Other", "s", &second))
			events := newEvents(5)
			events[1].AggregateID = events[0].AggregateID
			events[3].AggregateID = events[0].AggregateID
			events[3].Type = "Other"
			events[4].Type = "Other"
			var outcomes []dispatch.Outcome
			deliverAndReport(t.Context(), d, events, func(o []dispatch.Outcome) { outcomes = o })
			wantEqual(t, "outcomes", kindsOf(outcomes), tc.kinds)
			wantEqual(t, "events of the second handler", second.got, tc.second)
			wantEqual(t, "OfBatch of event 1", outcomes[0].OfBatch, tc.ofBatch)
			wantEqual(t, "reported calls, one for each event that a handler got", len(seen.calls), 3+len(tc.second))
		})
	}
}

func TestSuccessOverridesNoFailure(t *testing.T) {
	t.Parallel()
	var failed dispatch.BatchError
	failed.Fail(0, nil)
	wantEqual(t, "error without a failure", failed.Of(0), nil)
	failed.Fail(0, errBoom)
	failed.Fail(0, nil)
	wantEqual(t, "error of the failed event", failed.Of(0), errBoom)
}

func TestBatchCall(t *testing.T) {
	t.Parallel()
	inFakeTime(t, "does not start after a shutdown", func(t *testing.T) {
		ctx, shutdown := context.WithCancel(t.Context())
		defer shutdown()
		d := newDispatcher(t, dispatch.Config{})
		must(t, d.Subscribe("A", "s", batchFunc(func(context.Context, []*event.Event) error {
			shutdown()
			return nil
		})))
		must(t, d.Subscribe("B", "s", new(broker)))
		wantEqual(t, "outcomes", kindsOf(deliverBatch(ctx, d, "A", "B")), "delivered untouched")
	})
	inFakeTime(t, "writes no receipt", func(t *testing.T) {
		d := newDispatcher(t, dispatch.Config{})
		must(t, d.Subscribe("A", "s", new(broker), dispatch.Transactional()))
		wantEqual(t, "outcomes", deliverBatch(t.Context(), d, "A"), []dispatch.Outcome{{Kind: dispatch.Delivered}})
	})
	inFakeTime(t, "runs inside a BatchWrapper", func(t *testing.T) {
		d, seen := newObserved(t, dispatch.Config{})
		d.Use(aroundBatches(func(ctx context.Context, events []*event.Event, next dispatch.BatchFunc) error {
			time.Sleep(time.Second)
			return next(ctx, events)
		}))
		must(t, d.Subscribe("A", "s", new(broker)))
		subscribe(t, d, "s", succeed)
		wantEqual(t, "a wrapped batch handler takes batches", d.TakesBatches(0, "A"), true)
		wantEqual(t, "a wrapped plain handler takes batches", d.TakesBatches(0, eventType), false)
		wantEqual(t, "outcome", kindsOf(deliverBatch(t.Context(), d, "A")), "delivered")
		wantEqual(t, "duration of the call with its middleware", seen.calls[0].Took, time.Second)
	})
}

// deliverAndReport delivers a batch to the first subscriber and reports its outcomes, as the poller
// does.
func deliverAndReport(ctx context.Context, d *dispatch.Dispatcher, events []*event.Event, done func([]dispatch.Outcome)) {
	d.DeliverBatch(ctx, 0, events, func(outcomes []dispatch.Outcome) {
		for i, out := range outcomes {
			d.Report(0, events[i], out)
		}
		done(outcomes)
	})
}
