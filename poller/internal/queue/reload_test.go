package queue

import (
	"fmt"
	"testing"

	"github.com/outbox/outbox/dispatch"
	"github.com/outbox/outbox/internal/lab/testrig/expect"
)

func TestReloads(t *testing.T) {
	t.Parallel()
	subtest(t, "an event that is deferred while in flight is reloaded once it is settled", func(t *testing.T) {
		b := newLanesFixture(t)
		b.offerAll(100)
		b.Defer(testKey(1), 100)
		b.expectStarts(100)
		b.end(100, dispatch.Delivered)
		b.expectReloads()
		b.settleAs(100, dispatch.Delivered, true)
		b.expectReloads(100)
	})
	subtest(t, "a redriven event goes before the queued events", func(t *testing.T) {
		b := newLanesFixture(t)
		b.offerAll(102, 103)
		b.expectStarts(102)
		b.Defer(testKey(1), 100)
		b.ApplyReload(b.expectReloads(100)[0], []*Row{testRow(100, Due), testRow(103, Pending)}, 4, false)
		b.end(102, dispatch.Delivered)
		b.expectStarts(100)
	})

	subtest(t, "a reload", func(t *testing.T) {
		for name, tc := range map[string]struct {
			rows    []*Row
			limit   int
			blocked bool
			starts  []int64 // one after another
			reload  []int64
		}{
			"without rows deletes the lane": {},
			"is ignored if the aggregate is blocked": {
				rows:    []*Row{testRow(100, Pending)},
				blocked: true,
			},
			"ends before a retry that waits": {
				rows:   []*Row{testRow(100, Pending), testRow(101, Waiting), testRow(102, Pending)},
				starts: []int64{100},
			},
			"ends with a retry that is due": {
				rows:   []*Row{testRow(100, Pending), testRow(101, Due), testRow(102, Pending)},
				starts: []int64{100, 101}, reload: []int64{102},
			},
			"resumes where a payload is missing": {
				rows: []*Row{
					testRow(100, Pending),
					{ID: 101, Aggregate: testKey(1)},
					testRow(102, Pending),
				},
				starts: []int64{100}, reload: []int64{101},
			},
			"resumes at a placeholder": {
				rows:   []*Row{testRow(100, Pending), testRow(150, Continuation)},
				starts: []int64{100}, reload: []int64{150},
			},
			"resumes after a full page": {
				rows:  []*Row{testRow(100, Pending), testRow(101, Pending)},
				limit: 2, starts: []int64{100, 101}, reload: []int64{102},
			},
		} {
			t.Run(name, func(t *testing.T) {
				t.Parallel()
				b := newLanesFixture(t)
				b.Defer(testKey(1), 100)
				limit := tc.limit
				if limit == 0 {
					limit = 4
				}
				b.ApplyReload(b.expectReloads(100)[0], tc.rows, limit, tc.blocked)
				b.deliver(tc.starts...)
				b.expectStarts()
				if len(b.expectReloads(tc.reload...)) == 0 {
					b.expectEmpty()
				}
			})
		}
	})
	subtest(t, "no more lanes are reloaded than asked for", func(t *testing.T) {
		b := newLanesFixture(t)
		for n := range 5 {
			b.Defer(testKey(n+1), int64(n+1)*100)
		}
		first := b.TakeReloads(2)
		rest := b.TakeReloads(10)
		expect.Equal(t, "requests", len(first), 2, "that is the limit")
		expect.Equal(t, "further requests", len(rest), 3, "five lanes were waiting")
	})
	subtest(t, "a deferred range includes both of its ends, and only grows", func(t *testing.T) {
		b := newLanesFixture(t, withoutBlocking)
		b.DeferRange(testKey(1), 102, 105)
		expect.Equal(t, "WaitingReloads", b.WaitingReloads(), 1, "the lane has nothing else to do")
		b.Defer(testKey(1), 103)
		for id, want := range map[int64]bool{101: false, 102: true, 105: true, 106: false} {
			expect.Equal(t, fmt.Sprintf("Covers(%d)", id), b.Covers(testKey(1), id), want, "the range is 102 to 105")
		}
		b.expectReloads(102)
	})
	subtest(t, "a full page that reaches the end of the range needs no further reload", func(t *testing.T) {
		b := newLanesFixture(t, withoutBlocking)
		b.Defer(testKey(1), 100)
		b.ApplyReload(b.expectReloads(100)[0], []*Row{testRow(100, Due)}, 1, false)
		b.deliver(100)
		b.expectEmpty()
	})
	subtest(t, "a range that begins with the head of the queue is reloaded after that event", func(t *testing.T) {
		b := newLanesFixture(t)
		b.offerAll(100)
		b.DeferRange(testKey(1), 100, 105)
		b.expectReloads()
		b.expectStarts(100)
		b.expectReloads(100)
	})
	subtest(t, "unloaded events are read again", func(t *testing.T) {
		b := newLanesFixture(t)
		b.offerAll(100, 101)
		b.expectStarts(100)
		b.offerAll(200)
		b.offer(testRow(300, Due))
		b.Unload()
		b.expectInFlight(100)
		b.expectReloads(101, 200, 300)
	})
	subtest(t, "nothing is queued behind a retry", func(t *testing.T) {
		b := newLanesFixture(t)
		b.ApplyReload(Reload{Key: testKey(1)}, []*Row{testRow(100, Due), testRow(101, Pending)}, 4, false)
		b.expectInFlight(100)
	})
	subtest(t, "a reload stops at a running event that has failed elsewhere, and is repeated", func(t *testing.T) {
		for _, state := range []State{Due, Waiting} {
			b := newLanesFixture(t)
			b.offerAll(100)
			b.expectStarts(100)
			b.ApplyReload(Reload{Key: testKey(1)}, []*Row{testRow(100, state), testRow(101, Pending)}, 4, false)
			b.end(100, dispatch.Delivered)
			b.expectStarts()
			b.settleAs(100, dispatch.Delivered, true)
			b.expectReloads(100)
		}
	})
	subtest(t, "a reload passes over a running event that has not failed", func(t *testing.T) {
		b := newLanesFixture(t)
		b.offerAll(100)
		b.expectStarts(100)
		b.ApplyReload(Reload{Key: testKey(1)}, []*Row{testRow(100, Pending), testRow(101, Pending)}, 4, false)
		b.expectInFlight(100, 101)
	})
	subtest(t, "without head-of-line blocking a reload passes over a retry in flight", func(t *testing.T) {
		b := newLanesFixture(t, withoutBlocking)
		b.offer(testRow(100, Due))
		b.ApplyReload(Reload{Key: testKey(1)}, []*Row{testRow(100, Due), testRow(101, Pending)}, 4, false)
		b.expectInFlight(100, 101)
	})
}
