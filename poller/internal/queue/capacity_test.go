package queue

import (
	"testing"

	"github.com/outbox/outbox/dispatch"
	"github.com/outbox/outbox/internal/lab/testrig/expect"
)

func TestCapacity(t *testing.T) {
	t.Parallel()
	subtest(t, "while a slot is idle the longest lane frees capacity", func(t *testing.T) {
		b := newLanesFixture(t, func(l *Limits) {
			l.LaneCap = 8
			l.Rows = 10
		})
		b.offerAll(100, 101, 102, 103, 104, 105, 106, 107)
		b.offerAll(200, 201)
		if rows, _ := b.Capacity(); rows != 0 {
			t.Errorf("capacity = %d rows, want 0: ready lanes can still use the free slots", rows)
		}
		b.expectStarts(100, 200)
		rows, _ := b.Capacity()
		if rows < 4 {
			t.Errorf("capacity = %d rows, want at least 4: other aggregates could use the free slots", rows)
		}
		b.audit()
		b.end(200, dispatch.Delivered)
		b.expectStarts(201) // only the longest lane has deferred its tail
		for id := int64(100); ; id++ {
			b.end(id, dispatch.Delivered)
			if b.WaitingReloads() > 0 {
				b.expectReloads(id + 1)
				break
			}
			b.expectStarts(id + 1)
		}
	})
	subtest(t, "a large running event does not evict queued events", func(t *testing.T) {
		b := newLanesFixture(t, func(l *Limits) { l.Bytes = 10_000 })
		b.offer(&Row{ID: 100, Aggregate: testKey(1), Payload: make([]byte, 9000)})
		b.offerAll(101)
		b.expectStarts(100)
		b.Capacity()
		if b.WaitingReloads() != 0 { // 101 would be dropped and reloaded in a loop
			t.Error("the queued event was deferred")
		}
	})
	subtest(t, "while all slots are busy queued events stay in memory", func(t *testing.T) {
		b := newLanesFixture(t, func(l *Limits) {
			l.LaneCap = 8
			l.Rows = 8
			l.Concurrency = 1
		})
		b.offerAll(100, 101, 102, 103, 104, 105, 106, 107)
		b.expectStarts(100)
		b.expectCapacity(0)
	})
	subtest(t, "events use capacity until they are settled", func(t *testing.T) {
		b := newLanesFixture(t, func(l *Limits) { l.Rows = 2 })
		b.offerAll(100, 200)
		b.expectStarts(100, 200)
		b.end(100, dispatch.Delivered)
		b.end(200, dispatch.Delivered)
		b.expectCapacity(0)
		b.settleAs(100, dispatch.Delivered, true)
		b.expectCapacity(1)
	})
	subtest(t, "bytes count from the offer to the settlement", func(t *testing.T) {
		b := newLanesFixture(t, func(l *Limits) { l.Bytes = 10_000 })
		size := testRow(100, Pending).size()
		left := func(want int) {
			t.Helper()
			if _, bytes := b.Capacity(); bytes != want {
				t.Errorf("capacity for %d bytes, want %d", bytes, want)
			}
		}
		b.offerAll(100, 101)
		left(10_000 - 2*size)
		b.expectStarts(100)
		b.end(100, dispatch.Delivered)
		left(10_000 - 2*size)
		b.settleAs(100, dispatch.Delivered, true)
		left(10_000 - size)
	})
	subtest(t, "more work is needed while fewer lanes are ready than there are slots", func(t *testing.T) {
		b := newLanesFixture(t)
		for n := range int64(4) {
			if !b.NeedsWork() {
				t.Errorf("needs no work with %d ready lanes", n)
			}
			b.offerAll((n + 1) * 100)
		}
		if b.NeedsWork() {
			t.Error("needs work with 4 ready lanes")
		}
	})
	for unit, limit := range map[string]func(*Limits){"rows": withRows(8), "bytes": withBytes(8 * rowBytes)} {
		subtest(t, "while a slot is idle the queues keep up to half of the "+unit, func(t *testing.T) {
			b := newLanesFixture(t, withRows(100), limit)
			b.offerAll(100, 200, 300)
			b.expectStarts(100, 200, 300)
			b.offerAll(101, 201, 202, 301)
			b.Capacity()
			b.expectInFlight(100, 101, 200, 201, 202, 300, 301)
			b.offerAll(203)
			b.Capacity()
			b.expectInFlight(100, 101, 200, 201, 300, 301)
		})
	}
	subtest(t, "a lane whose only queued event is evicted reloads it", func(t *testing.T) {
		b := newLanesFixture(t, withBytes(rowBytes))
		b.offerAll(100, 101)
		b.expectStarts(100)
		b.Capacity()
		b.expectReloads(101)
	})
	subtest(t, "a ready retry is not evicted", func(t *testing.T) {
		b := newLanesFixture(t, withBytes(rowBytes))
		b.offer(testRow(100, Due))
		b.Capacity()
		b.expectStarts(100)
	})
	subtest(t, "only long queues limit the size of a page", func(t *testing.T) {
		b := newLanesFixture(t, withRows(90))
		b.offerAll(100, 101, 200, 201)
		expect.Equal(t, "LaneCapacity", b.LaneCapacity(), 90, "most events open a new lane")
		b.offerAll(102)
		expect.Equal(t, "LaneCapacity", b.LaneCapacity(), 55, "two lanes can queue a third of the rows each, and have five")
	})
}
