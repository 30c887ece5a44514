package dispatch_test

import (
	"context"
	"errors"
	"runtime"
	"testing"

	"github.com/outbox/outbox/dispatch"
	"github.com/outbox/outbox/event"
)

// aroundAll returns middleware that treats a single event as a batch of one.
func aroundAll(intercept interceptor) dispatch.Middleware {
	return func(next dispatch.Handler) dispatch.Handler {
		return singleInterceptor{interceptingWrapper{next, intercept}}
	}
}

type singleInterceptor struct{ interceptingWrapper }

func (w singleInterceptor) Handle(ctx context.Context, e *event.Event) error {
	return w.intercept(ctx, []*event.Event{e}, func(ctx context.Context, events []*event.Event) error {
		if len(events) == 0 {
			return nil
		}
		return w.Handler.Handle(ctx, events[0])
	})
}

func recovering(ctx context.Context, events []*event.Event, next dispatch.BatchFunc) error {
	defer func() { _ = recover() }()
	return next(ctx, events)
}

// detaching also survives a runtime.Goexit.
func detaching(ctx context.Context, events []*event.Event, next dispatch.BatchFunc) (err error) {
	done := make(chan struct{})
	go func() {
		defer close(done)
		err = recovering(ctx, events, next)
	}()
	<-done
	return err
}

func TestMiddlewareCannotHideACrash(t *testing.T) {
	t.Parallel()
	type events = []*event.Event
	passing := func(ctx context.Context, list events, next dispatch.BatchFunc) error { return next(ctx, list) }
	for how, crash := range map[string]func(){"panic": func() { panic("oh") }, "Goexit": runtime.Goexit} {
		for name, hiding := range map[string]interceptor{
			"recovers":         recovering,
			"uses a goroutine": detaching,
			"replaces the context": func(_ context.Context, list events, next dispatch.BatchFunc) error {
				return detaching(context.Background(), list, next)
			},
			"copies and splits": func(ctx context.Context, list events, next dispatch.BatchFunc) (err error) {
				for _, e := range list {
					err = errors.Join(err, detaching(ctx, events{new(*e)}, next))
				}
				return err
			},
			"lists successes": func(ctx context.Context, list events, next dispatch.BatchFunc) error {
				_ = detaching(ctx, list, next)
				return resultsOf(make([]error, len(list))...)
			},
		} {
			inFakeTime(t, "a middleware that "+name+" after "+how, func(t *testing.T) {
				crashOnFirst := batchFunc(func(_ context.Context, list events) error {
					if list[0].ID == 1 {
						crash()
					}
					return nil
				})
				crashing := aroundAll(func(ctx context.Context, list events, _ dispatch.BatchFunc) error { return crashOnFirst(ctx, list) })
				for _, chain := range [][]dispatch.Middleware{
					{aroundAll(hiding)},
					{aroundAll(passing), aroundAll(hiding), aroundAll(passing)},
					{aroundAll(hiding), aroundAll(hiding)},
					{aroundAll(hiding), crashing},
				} {
					d := newDispatcher(t, dispatch.Config{MaxAttempts: 1})
					d.Use(chain...)
					must(t, d.Subscribe(eventType, "s", crashOnFirst))
					list := newEvents(2)
					wantEqual(t, "outcome alone", d.Dispatch(t.Context(), 0, list[0]).Kind, dispatch.Dead)
					wantEqual(t, "outcome of another event", d.Dispatch(t.Context(), 0, list[1]).Kind, dispatch.Delivered)
					wantEqual(t, "outcomes in a batch", kindsOf(lastAttempt(t, list, crashOnFirst, chain...)), "retry retry")
				}

				l := newLedger(t, func(context.Context, *event.Event) error { crash(); return nil }, aroundAll(hiding))
				wantEqual(t, "outcomes in a shared transaction", l.deliver(t.Context(), newEvents(2)), nil)
			})
		}
	}
}

func TestMiddlewareMayDealWithAPanic(t *testing.T) {
	t.Parallel()
	type events = []*event.Event
	for name, tc := range map[string]struct {
		middleware interceptor
		want       dispatch.Kind
	}{
		"by skipping the handler": {func(context.Context, events, dispatch.BatchFunc) error { return nil }, dispatch.Delivered},
		"by calling it again": {func(ctx context.Context, list events, next dispatch.BatchFunc) error {
			_ = recovering(ctx, list, next)
			for i := range list {
				must(t, next(ctx, list[i:i+1]))
			}
			return nil
		}, dispatch.Delivered},
		"by returning its own error": {func(ctx context.Context, list events, next dispatch.BatchFunc) error {
			_ = recovering(ctx, list, next)
			return dispatch.Unavailable(errBoom)
		}, dispatch.Retry},
	} {
		inFakeTime(t, name, func(t *testing.T) {
			calls := 0
			panicsOnce := batchFunc(func(context.Context, events) error {
				calls++
				if calls == 1 {
					panic("oh")
				}
				return nil
			})
			d := newDispatcher(t, dispatch.Config{MaxAttempts: 1})
			d.Use(aroundAll(tc.middleware))
			must(t, d.Subscribe(eventType, "s", panicsOnce))
			wantEqual(t, "outcome alone", d.Dispatch(t.Context(), 0, newEvent()).Kind, tc.want)
			calls = 0
			for _, o := range lastAttempt(t, newEvents(2), panicsOnce, aroundAll(tc.middleware)) {
				wantEqual(t, "outcome in a batch", o.Kind, tc.want)
			}
		})
	}
	inFakeTime(t, "by skipping the next attempt", func(t *testing.T) {
		d := newDispatcher(t, dispatch.Config{})
		d.Use(aroundAll(func(ctx context.Context, list events, next dispatch.BatchFunc) error {
			if list[0].Attempt > 1 {
				return nil
			}
			return next(ctx, list)
		}))
		subscribe(t, d, "s", func(context.Context, *event.Event) error { panic("oh") })
		wantEqual(t, "error", d.Dispatch(t.Context(), 0, attempt(1)).Error, "panic: oh")
		wantEqual(t, "next outcome", d.Dispatch(t.Context(), 0, attempt(2)).Kind, dispatch.Delivered)
	})
}
