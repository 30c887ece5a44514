package queue

import (
	"testing"

	"github.com/outbox/outbox/dispatch"
	"github.com/outbox/outbox/poller/internal/partition"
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

// However an event of an earlier session leaves the memory, no reload may start at it unmarked. The
// database may have lost the deliveries of the events before it.
func TestEventOfAnEarlierSessionIsNoPlaceToResume(t *testing.T) {
	t.Parallel()
	settleAs := func(kind dispatch.Kind) func(*lanesFixture) {
		return func(b *lanesFixture) {
			b.end(150, kind)
			b.settleAs(150, kind, false)
		}
	}
	for name, leave := range map[string]func(*lanesFixture){
		"success": settleAs(dispatch.Delivered),
		"failure": settleAs(dispatch.Retry),
		"requeued and unloaded": func(b *lanesFixture) {
			b.Split([]Run{{b.taken[150]}}, nil)
			delete(b.calls, 150)
			b.Unload()
		},
	} {
		for where, held := range map[string]partition.Set{"in its partition": partition.All, "without it": 0} {
			subtest(t, name+", "+where, func(t *testing.T) {
				b := newLanesFixture(t)
				b.offerAll(150)
				b.expectStarts(150)
				b.Discard()
				b.AwaitInFlight()
				b.SetPartitions(held)
				leave(b)
				b.SetPartitions(partition.All)

				b.offerAll(100)
				b.deliver(100)
				for _, reload := range b.TakeReloads(10) {
					if !reload.CarriedOver {
						t.Errorf("the lane resumes at event %d, ahead of those that are yet to be fetched", reload.From)
					}
				}
			})
		}
	}
}
