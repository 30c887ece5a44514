package queue

import (
	"math"
	"runtime"
	"slices"
	"sync"
	"sync/atomic"
	"testing"
	"time"

	"github.com/outbox/outbox/dispatch"
	"github.com/outbox/outbox/internal/lab/testrig/expect"
)

func TestLanes(t *testing.T) {
	t.Parallel()
	subtest(t, "events of an aggregate start one at a time, by id", func(t *testing.T) {
		b := newLanesFixture(t)
		b.offerAll(100, 101, 102)
		b.deliver(100, 101, 102)
		b.expectEmpty()
	})
	subtest(t, "aggregates run side by side up to the concurrency", func(t *testing.T) {
		b := newLanesFixture(t)
		b.offerAll(100, 200, 300, 400, 500, 600)
		expect.Equal(t, "Startable", b.Startable(), 4, "there are four slots")
		b.expectStarts(100, 200, 300, 400)
		b.end(200, dispatch.Delivered)
		b.expectStarts(500)
	})
	subtest(t, "ready lanes take turns", func(t *testing.T) {
		b := newLanesFixture(t, withSlots(1))
		b.offerAll(100, 101, 102, 200, 201)
		b.deliver(100, 200, 101, 201, 102)
	})
	subtest(t, "a late commit goes before events with higher ids", func(t *testing.T) {
		b := newLanesFixture(t)
		b.offerAll(100, 103)
		b.expectStarts(100)
		b.offerAll(102, 101)
		b.end(100, dispatch.Delivered)
		b.expectStarts(101)
	})
	subtest(t, "an event in flight is not queued twice", func(t *testing.T) {
		b := newLanesFixture(t)
		b.offerAll(100, 101)
		b.expectStarts(100)
		b.offerAll(100, 101)
		b.end(100, dispatch.Delivered)
		b.offerAll(100)
		b.expectStarts(101)
		b.end(101, dispatch.Delivered)
		b.expectStarts()
		b.settleAs(100, dispatch.Delivered, true)
		b.settleAs(101, dispatch.Delivered, true)
		b.expectEmpty()
	})
	subtest(t, "a full lane defers events, and reloads them when it is empty", func(t *testing.T) {
		b := newLanesFixture(t)
		b.offerAll(100, 101, 102, 103, 104)
		b.expectReloads()
		for id := int64(100); id <= 101; id++ {
			b.expectStarts(id)
			b.end(id, dispatch.Delivered)
		}
		b.offerAll(105) // fits into the lane, but must not overtake 103 and 104
		b.expectReloads()
		b.expectStarts(102)
		b.expectReloads(103)
	})
	subtest(t, "a late commit takes the place of the last in a full lane", func(t *testing.T) {
		b := newLanesFixture(t)
		b.offerAll(101, 102, 103, 100)
		b.expectStarts(100)
		b.end(100, dispatch.Delivered)
		b.expectStarts(101)
		b.end(101, dispatch.Delivered)
		b.expectStarts(102)
		b.expectReloads(103)
	})
	subtest(t, "finishing an event reports whether its lane needs a reload", func(t *testing.T) {
		b := newLanesFixture(t)
		b.offerAll(100, 101, 102, 103)
		for id := int64(100); id <= 102; id++ {
			b.expectStarts(id)
			wakeLoop := b.end(id, dispatch.Delivered)
			expect.Equal(t, "wakeLoop", wakeLoop, id == 102, "the loop must reload the lane after its last queued event")
		}
	})
	subtest(t, "after a complete reload new events are queued again", func(t *testing.T) {
		b := newLanesFixture(t)
		b.offerAll(100, 101, 102, 103)
		b.deliver(100, 101, 102)
		request := b.expectReloads(103)[0]
		b.ApplyReload(request, []*Row{testRow(103, Pending)}, 4, false)
		b.offerAll(103, 104)
		b.expectStarts(103)
		b.end(103, dispatch.Delivered)
		b.expectStarts(104)
	})
	subtest(t, "an event is covered while it is in flight or deferred", func(t *testing.T) {
		b := newLanesFixture(t, func(l *Limits) {
			l.LaneCap = 1
			l.Rows = 2
		})
		covered := func(want bool, id int64) {
			t.Helper()
			if got := b.Covers(testKey(int(id/100)), id); got != want {
				t.Errorf("Covers(%d) = %t, want %t", id, got, want)
			}
		}
		covered(false, 100)
		b.offerAll(100, 102)
		covered(true, 100)
		covered(false, 101)
		covered(true, 102)
		covered(true, 103)
		covered(false, 200)
		b.expectStarts(100)
		covered(true, 100)
		b.end(100, dispatch.Delivered)
		covered(true, 100)
		b.settleAs(100, dispatch.Delivered, true)
		covered(false, 100)
	})
	subtest(t, "a page is consumed up to the first payload that is needed but missing", func(t *testing.T) {
		b := newLanesFixture(t)
		b.offerAll(100)
		b.Defer(testKey(2), 200)
		taken, fresh := b.OfferPage([]*Row{
			testRow(100, Pending), testRow(101, Pending),
			{ID: 201, Aggregate: testKey(2)},
			testRow(300, Due),
			{ID: 400, Aggregate: testKey(4)},
			testRow(500, Pending),
		})
		expect.Equal(t, "taken", taken, 4, "event 400 needs its payload, but the deferred event 201 does not")
		expect.Equal(t, "fresh", fresh, 1, "only event 101 is neither in flight, deferred nor a retry")
		b.expectInFlight(100, 101)
		b.expectReloads(200)
	})
	subtest(t, "a settlement counts once, and only for its own subscriber", func(t *testing.T) {
		b := newLanesFixture(t)
		other := newLanesFixture(t)
		other.offerAll(100)
		b.offerAll(100)
		b.deliver(100)
		b.settleAs(100, dispatch.Delivered, true)
		b.expectEmpty()
		other.ApplySettlements([]Settlement{{Outcome: Outcome{b.taken[100], Delivered}, Applied: true}})
		other.expectInFlight(100)
	})
	subtest(t, "the oldest event is neither owed nor of an infinite time", func(t *testing.T) {
		b := newLanesFixture(t)
		for i := range int64(30) {
			r := testRow(100*i, Pending)
			r.Owed = i == 0
			if i%2 == 0 {
				r.OccurredAt.Time = noon.Add(time.Duration(i) * time.Hour)
			}
			b.offer(r)
		}
		expect.Equal(t, "Oldest", b.Oldest(), noon.Add(2*time.Hour), "the first event is owed, and the second has no time")
	})
}

// Consecutive events of a lane are handled on different goroutines, but the settler must receive
// their outcomes in order. Otherwise a crash could leave an event unmarked while a later one is
// marked as published.
func TestSettlerGetsALaneInOrder(t *testing.T) {
	t.Parallel()
	const events = 5000
	l := Limits{Concurrency: 8, LaneCap: events, Rows: 2 * events, Bytes: math.MaxInt, BlockOnFailure: true, Now: time.Now}
	var settled []int64
	ls := New(l, func(o Outcome) {
		runtime.Gosched() // let others go first
		settled = append(settled, o.Row.ID)
	})
	for id := range int64(events) {
		ls.offer(&Row{ID: id + 1, Aggregate: testKey(1), Payload: []byte("1")})
	}
	var handlers sync.WaitGroup
	var ended atomic.Int64
	for range 8 {
		handlers.Go(func() {
			for ended.Load() < events {
				if r := ls.Next(); r == nil {
					runtime.Gosched()
				} else {
					ls.End(Outcome{Row: r, Result: Delivered}, nil)
					ended.Add(1)
				}
			}
		})
	}
	handlers.Wait()
	expect.Equal(t, "outcomes", len(settled), events, "each event has one")
	expect.Equal(t, "outcomes are sorted", slices.IsSorted(settled), true, "they belong to one lane")
}

// This test is not parallel, because it counts the allocations of the whole process.
func TestSuccessesAreCheap(t *testing.T) {
	now := func() time.Time {
		t.Fatal("the clock was read, want no read: flow control is not limiting calls")
		return noon
	}
	ls := New(Limits{Concurrency: 1, LaneCap: 3, Now: now}, ignore)
	first := Outcome{testRow(100, Pending), Delivered}
	second := Outcome{testRow(101, Pending), Delivered}
	settlements := []Settlement{{Outcome: first, Applied: true}, {Outcome: second, Applied: true}}
	rows := []*Row{first.Row, second.Row}
	allocations := testing.AllocsPerRun(100, func() {
		ls.OfferPage(rows[:1])
		ls.Next()
		ls.OfferPage(rows[1:])
		ls.End(first, nil)
		ls.Next()
		ls.End(second, nil)
		ls.ApplySettlements(settlements)
	})
	if allocations > 1 {
		t.Errorf("allocations = %v, want at most 1: a lane has room for one queued event", allocations)
	}
}
