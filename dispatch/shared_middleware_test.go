package dispatch_test

import (
	"context"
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
func TestSharingNeverSkipsMiddleware(t *testing.T) {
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
		d.Use(middleware...)
		shares := d.SharedTx(0, eventType) != nil
		warned := strings.Count(log.String(), "sharing_off") == 1
		if shares != want || warned == want {
			t.Errorf("%s: shares = %t and warned = %t, want %t and %t", name, shares, warned, want, !want)
		}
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
