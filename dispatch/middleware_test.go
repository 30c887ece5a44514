package dispatch_test

import (
	"context"
	"fmt"
	"slices"
	"strings"
	"testing"

	"github.com/outbox/outbox/dispatch"
	"github.com/outbox/outbox/event"
)

// passBatches makes the struct that embeds it a [dispatch.BatchWrapper].
type passBatches struct{}

func (passBatches) WrapBatch(next dispatch.BatchFunc) dispatch.BatchFunc { return next }

type embeddingWrapper struct {
	dispatch.Handler
	passBatches
}

type privateWrapper struct {
	dispatch.HandlerFunc
	passBatches
	unset, next dispatch.Handler
}

type funcWrapper dispatch.HandlerFunc

func (f funcWrapper) Handle(ctx context.Context, e *event.Event) error   { return f(ctx, e) }
func (funcWrapper) WrapBatch(next dispatch.BatchFunc) dispatch.BatchFunc { return next }

// Each pair of middleware is passed to Use separately, and as a chain.
func TestNoCallSkipsMiddleware(t *testing.T) {
	type handler = dispatch.Handler
	kinds := map[string]dispatch.Middleware{
		"none":     func(next handler) handler { return next },
		"embedded": func(next handler) handler { return embeddingWrapper{Handler: next} },
		"private":  func(next handler) handler { return &privateWrapper{next.Handle, passBatches{}, nil, next} },
		"promoted": func(next handler) handler { return struct{ *embeddingWrapper }{&embeddingWrapper{Handler: next}} },
		"plain":    func(next handler) handler { return dispatch.HandlerFunc(next.Handle) },
		"struct":   func(next handler) handler { return struct{ handler }{next} },
		"closure":  func(next handler) handler { return embeddingWrapper{Handler: dispatch.HandlerFunc(next.Handle)} },
		"function": func(next handler) handler { return funcWrapper(next.Handle) },
	}
	proven := []string{"none", "embedded", "private", "promoted"}
	check := func(name string, want bool, middleware ...dispatch.Middleware) {
		var log logBuffer
		d := newDispatcher(t, dispatch.Config{Log: log.logger()})
		subscribe(t, d, "ledger", succeed, dispatch.Transactional(), dispatch.WithSharedTx(new(struct{ dispatch.TxSharer })))
		for _, eventType := range []string{"A", "B"} {
			must(t, d.Subscribe(eventType, "own", new(broker)))
		}
		d.Use(middleware...)
		shares := d.SharedTx(0, eventType) != nil
		warned := strings.Count(log.String(), "sharing_off") == 1
		wantEqual(t, name+" shares transactions", shares, want)
		wantEqual(t, name+" logs sharing_off once", warned, !want)
		wantEqual(t, name+" leaves a BatchHandler its batches", d.TakesBatches(1, "B"), want)
		once := map[bool]string{false: "warn"}[want]
		wantEqual(t, name+" logs batches_off", log.levels(t, "batches_off"), once)
	}
	for a, outer := range kinds {
		for b, inner := range kinds {
			both := slices.Contains(proven, a) && slices.Contains(proven, b)
			check("Use("+a+", "+b+")", both, outer, inner)
			chain := func(next handler) handler { return outer(inner(next)) }
			check("Use(chain("+a+", "+b+"))", both && (a == "none" || b == "none"), chain)
		}
	}
}

type interceptor func(ctx context.Context, events []*event.Event, next dispatch.BatchFunc) error

type interceptingWrapper struct {
	dispatch.Handler
	intercept interceptor
}

func (w interceptingWrapper) WrapBatch(next dispatch.BatchFunc) dispatch.BatchFunc {
	return func(ctx context.Context, events []*event.Event) error { return w.intercept(ctx, events, next) }
}

// aroundBatches returns middleware for batches and shared transactions.
func aroundBatches(intercept interceptor) dispatch.Middleware {
	return func(next dispatch.Handler) dispatch.Handler { return interceptingWrapper{next, intercept} }
}

// The handler of event 2 fails, so no event may count as delivered.
func TestMiddlewareCannotFakeASharedCommit(t *testing.T) {
	t.Parallel()
	for name, tc := range map[string]struct {
		logged, reason string
		middleware     interceptor
	}{
		"by skipping the transaction": {
			"batch_split", "did not run to its end",
			func(context.Context, []*event.Event, dispatch.BatchFunc) error { return nil },
		},
		"by panicking": {
			"batch_split", "panic: oh",
			func(context.Context, []*event.Event, dispatch.BatchFunc) error { panic("oh") },
		},
		"by dropping the error": {
			"batch_split", "did not run to its end",
			func(ctx context.Context, events []*event.Event, next dispatch.BatchFunc) error {
				_ = next(ctx, events)
				return nil
			},
		},
		"by replacing an event": {
			"sharing_off", "has replaced the context or the events",
			func(ctx context.Context, events []*event.Event, next dispatch.BatchFunc) error {
				events[1] = newEvent()
				return next(ctx, events)
			},
		},
		"by replacing the context": {
			"sharing_off", "has replaced the context or the events",
			func(_ context.Context, events []*event.Event, next dispatch.BatchFunc) error {
				return next(context.Background(), events)
			},
		},
	} {
		inFakeTime(t, name, func(t *testing.T) {
			l := newLedger(t, onSecond(failWith(errBoom)), aroundBatches(tc.middleware))
			wantEqual(t, "outcomes", l.deliver(t.Context(), newEvents(2)), nil)
			wantEqual(t, "committed events", l.committed, nil)
			wantContains(t, "lines of "+tc.logged, fmt.Sprint(l.seen.lines(t, tc.logged)), tc.reason)
		})
	}
}

func TestSharingOffNamesTheMiddlewaresFault(t *testing.T) {
	t.Parallel()
	for reason, wrapped := range map[string]dispatch.Handler{
		"does not return a BatchWrapper":        dispatch.HandlerFunc(succeed),
		"funcWrapper may hide other middleware": funcWrapper(succeed),
	} {
		l := newLedger(t, succeed, func(dispatch.Handler) dispatch.Handler { return wrapped })
		wantContains(t, "log", l.seen.String(), reason)
	}
}
