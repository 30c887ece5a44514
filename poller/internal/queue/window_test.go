package queue

import (
	"testing"
	"time"

	"github.com/outbox/outbox/dispatch"
	"github.com/outbox/outbox/internal/lab/testrig/expect"
	"github.com/outbox/outbox/poller/internal/yield"
)

func TestWindowReportsItsCalls(t *testing.T) {
	t.Parallel()
	b := newLanesFixture(t, func(l *Limits) { l.OpenWindow = func() int { return 2 } })
	b.offerAll(100, 200, 300, 400, 500)
	b.expectStarts(100, 200)
	b.now = b.now.Add(time.Second)
	b.end(100, dispatch.Delivered)
	b.end(200, dispatch.Retry)
	b.expectStarts(300, 400)

	want := yield.Calls{Limit: 2, Running: 2, HeldBack: true, Failed: 1}
	want.Ended.Add(time.Second, 1)
	want.Ended.Add(time.Second, 2)
	expect.Equal(t, "calls", b.TakeCalls(), want, "one of two has failed")
	expect.Equal(t, "calls", b.TakeCalls(), yield.Calls{Limit: 2, Running: 2, HeldBack: true}, "each is reported once")
}
