package queue

import (
	"testing"

	"github.com/outbox/outbox/dispatch"
)

// After a failover, the transactions of the events in flight may be lost.
func TestNewEventsWaitForThoseOfAnEarlierSession(t *testing.T) {
	t.Parallel()
	for name, ordering := range map[string]func(*Limits){"blocking": func(*Limits) {}, "without blocking": withoutBlocking} {
		for state, running := range map[string]bool{"running": true, "handled": false} {
			subtest(t, name+", "+state, func(t *testing.T) {
				b := newLanesFixture(t, ordering)
				b.offerAll(100)
				b.expectStarts(100)
				if !running {
					b.end(100, dispatch.Delivered)
				}
				b.Discard()
				b.AwaitInFlight()

				b.offerAll(101, 200)
				if running {
					b.end(100, dispatch.Delivered)
				}
				b.expectStarts(200)
				b.expectReloads()
				b.settleAs(100, dispatch.Delivered, false)
				b.expectReloads(100)
			})
		}
	}
}
