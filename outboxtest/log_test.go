package outboxtest

import (
	"context"
	"fmt"
	"strings"
	"sync"
	"testing"

	"github.com/outbox/outbox"
	"github.com/outbox/outbox/internal/testrig/expect"
)

// loggingTest keeps the lines that a test logs.
type loggingTest struct {
	testing.TB
	mu  sync.Mutex
	log strings.Builder
}

func (l *loggingTest) Logf(format string, args ...any) {
	l.mu.Lock()
	defer l.mu.Unlock()
	fmt.Fprintf(&l.log, format, args...)
}

type acceptsBatches struct{}

func (acceptsBatches) Handle(context.Context, *outbox.Event) error        { return nil }
func (acceptsBatches) HandleBatch(context.Context, []*outbox.Event) error { return nil }

func TestDeliverLogsThatBatchesBypassAMiddleware(t *testing.T) {
	t.Parallel()
	plain := func(next outbox.Handler) outbox.Handler { return outbox.HandlerFunc(next.Handle) }
	db := New(t)
	for warnings, middleware := range []outbox.Middleware{nil, plain} {
		test := &loggingTest{TB: t}
		Group("shop").Deliver(test, db, func(w *outbox.Worker) {
			w.Use(middleware)
			expect.NoError(t, w.Subscribe("Paid", "search", acceptsBatches{}))
		})
		expect.Equal(t, "warnings", strings.Count(test.log.String(), "batches_bypass_middleware"), warnings)
	}
}
