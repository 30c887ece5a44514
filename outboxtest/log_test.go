package outboxtest_test

import (
	"context"
	"fmt"
	"strings"
	"sync/atomic"
	"testing"

	"github.com/outbox/outbox"
	"github.com/outbox/outbox/outboxtest"
)

// warnedTB records whether the test's log has a line with text.
type warnedTB struct {
	testing.TB
	text   string
	warned atomic.Bool
}

func (w *warnedTB) Logf(format string, args ...any) {
	if strings.Contains(fmt.Sprintf(format, args...), w.text) {
		w.warned.Store(true)
	}
}

type acceptsBatches struct{}

func (acceptsBatches) Handle(context.Context, *outbox.Event) error        { return nil }
func (acceptsBatches) HandleBatch(context.Context, []*outbox.Event) error { return nil }

func TestDeliverLogsThatAMiddlewareTurnsBatchesOff(t *testing.T) {
	t.Parallel()
	plain := func(next outbox.Handler) outbox.Handler { return outbox.HandlerFunc(next.Handle) }
	db := outboxtest.New(t, nil)
	for want, middleware := range map[bool]outbox.Middleware{false: nil, true: plain} {
		tb := &warnedTB{TB: t, text: "batches_off"}
		outboxtest.Group("billing").Deliver(tb, db, func(w *outbox.Worker) {
			w.Use(middleware)
			_ = w.Subscribe("Paid", "search", acceptsBatches{})
		})
		if got := tb.warned.Load(); got != want {
			t.Errorf("warned = %t, want %t: only the service's middleware turns them off", got, want)
		}
	}
}
