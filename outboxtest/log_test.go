package outboxtest_test

import (
	"context"
	"fmt"
	"strings"
	"sync/atomic"
	"testing"

	"github.com/outbox/outbox"
	"github.com/outbox/outbox/internal/lib/jsontype"
	"github.com/outbox/outbox/outboxtest"
)

// warnedTB records whether the test's log has named the field Cause.
type warnedTB struct {
	testing.TB
	warned atomic.Bool
}

func (w *warnedTB) Logf(format string, args ...any) {
	if strings.Contains(fmt.Sprintf(format, args...), "Cause (error)") {
		w.warned.Store(true)
	}
}

func TestDeliverLogsALossyType(t *testing.T) {
	t.Parallel()
	type declined struct{ Cause error }
	jsontype.ForgetWarnings()
	tb := &warnedTB{TB: t}
	outboxtest.Group("billing").Deliver(tb, outboxtest.New(t, nil), func(w *outbox.Worker) {
		_ = w.Subscribe("Declined", "mail", outbox.Typed(func(context.Context, *outbox.Event, declined) error { return nil }))
	})
	if !tb.warned.Load() {
		t.Error("got no line about the field Cause, want the worker's warning, which a process logs only once")
	}
}
