package queue

import (
	"testing"
	"time"

	"github.com/outbox/outbox/dispatch"
	"github.com/outbox/outbox/internal/lab/testrig/expect"
)

// throttleOneAggregate starts the adaptive rate limit, and leaves the refused aggregate 2 queued.
// While the clock then stands still, events can start only by bypassing the limit.
func (b *lanesFixture) throttleOneAggregate() {
	b.t.Helper()
	b.offerAll(100, 200, 201, 202)
	// The pause starts the rate limit at once.
	for _, result := range []dispatch.Outcome{throttled(time.Millisecond), *Delivered, throttled(0), throttled(0)} {
		b.now = b.now.Add(time.Second)
		b.endWith(b.startOne(), result)
	}
	b.expectStarts()
	expect.Equal(b.t, "a timer is needed", !b.StartAt().IsZero(), true, "the throttled aggregate waits for the rate limit")
}

func TestBypass(t *testing.T) {
	t.Parallel()
	subtest(t, "the newest aggregate goes first, each stays in order, and the throttled one waits", func(t *testing.T) {
		b := newLanesFixture(t)
		b.throttleOneAggregate()
		b.offerAll(300, 400, 301, 401, 203)
		b.deliver(400, 401, 300, 301)
		b.expectStarts()
	})
	subtest(t, "a bypassing call needs a free slot", func(t *testing.T) {
		b := newLanesFixture(t, withSlots(1))
		b.throttleOneAggregate()
		b.Discard()
		b.offerAll(300, 400, 500, 600, 700, 800)
		b.deliver(800, 700, 600, 500, 400, 300) // After four successes, flow control allows two calls.
	})
	subtest(t, "a batch handler never bypasses the limit", func(t *testing.T) {
		b := newLanesFixture(t, withBatches(1))
		b.throttleOneAggregate()
		b.offerAll(300)
		b.expectStarts()
	})
}
