package queue

import (
	"testing"

	"github.com/outbox/outbox/dispatch"
	"github.com/outbox/outbox/internal/lab/testrig/expect"
	"github.com/outbox/outbox/poller/internal/partition"
)

func TestPartitions(t *testing.T) {
	t.Parallel()
	subtest(t, "when ownership is lost only started events stay in flight", func(t *testing.T) {
		b := newLanesFixture(t)
		b.offerAll(100, 101, 200, 201, 300, 301, 400, 401)
		b.Defer(testKey(5), 500)
		b.expectStarts(100, 200, 300, 400)
		b.end(200, dispatch.Retry)
		b.end(300, dispatch.Delivered)
		b.Discard()
		b.expectStarts()
		b.expectReloads()

		// The worker regains ownership. Events in flight are not queued twice, and their successors
		// stay in order.
		b.offerAll(100, 101, 200, 201, 300, 301, 400, 401)
		b.expectStarts(301)
		b.end(100, dispatch.Delivered)
		b.expectStarts(101)
		b.end(400, dispatch.Retry)
		b.settleAs(200, dispatch.Retry, true)
		b.expectStarts()
	})
	subtest(t, "a lost partition is idle once its started events are settled", func(t *testing.T) {
		b := newLanesFixture(t)
		b.offerAll(100, 101)
		b.expectStarts(100)
		b.offerAll(200)
		b.offer(testRow(300, Due))
		lost := partitionOf(1) | partitionOf(3)
		b.SetPartitions(partition.All.Without(lost))
		b.expectInFlight(100, 200)
		b.expectStarts(200)
		b.end(100, dispatch.Retry)
		expect.Equal(t, "idle partitions", b.Idle(lost), partitionOf(3), "event 100 is not settled")
		b.settleAs(100, dispatch.Retry, false)
		expect.Equal(t, "idle partitions", b.Idle(lost), lost, "event 100 is settled")
		b.expectReloads()
	})
	subtest(t, "a throttled event of a lost partition is left to the next holder", func(t *testing.T) {
		b := newLanesFixture(t)
		b.offerAll(100)
		b.expectStarts(100)
		b.SetPartitions(partitionOf(2))
		b.endWith(100, throttled(0))
		b.expectEmpty()
	})
	subtest(t, "a partition that returns has forgotten its reloads, and the others have not", func(t *testing.T) {
		b := newLanesFixture(t)
		b.offerAll(100, 200)
		b.expectStarts(100, 200)
		b.Defer(testKey(1), 100)
		b.Defer(testKey(2), 200)
		b.offer(blockedRow(101))
		b.SetPartitions(partitionOf(2))
		b.SetPartitions(partition.All)
		for _, id := range []int64{100, 200} {
			b.end(id, dispatch.Delivered)
			b.settleAs(id, dispatch.Delivered, true)
		}
		b.offerAll(101)
		b.expectStarts(101)
		b.expectReloads(200)
	})
	subtest(t, "closed lanes hold no partition, and take none", func(t *testing.T) {
		b := newLanesFixture(t)
		b.offerAll(100, 101)
		b.expectStarts(100)
		b.Close()
		b.SetPartitions(partition.All)
		b.endWith(100, throttled(0))
		b.expectEmpty()
	})
}
