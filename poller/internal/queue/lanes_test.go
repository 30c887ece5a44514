package queue

import (
	"fmt"
	"math"
	"runtime"
	"slices"
	"sync"
	"sync/atomic"
	"testing"
	"time"

	"pgregory.net/rapid"

	"github.com/google/uuid"

	"github.com/outbox/outbox/dispatch"
)

// lanesFixture wraps Lanes with helpers that refer to events by id. An event's aggregate is its id
// divided by 100, so the events 100 to 199 share a lane.
type lanesFixture struct {
	*Lanes
	t     *testing.T
	taken map[int64]*Row
}

func newLanesFixture(t *testing.T, adjust ...func(*Limits)) *lanesFixture {
	l := Limits{Concurrency: 4, LaneCap: 3, Rows: 6, Bytes: math.MaxInt, BlockOnFailure: true, Now: time.Now}
	for _, a := range adjust {
		a(&l)
	}
	return &lanesFixture{Lanes: New(l, ignore), t: t, taken: map[int64]*Row{}}
}

func testRow(id int64, s State) *Row {
	return &Row{ID: id, Aggregate: testKey(int(id / 100)), Payload: []byte("1"), State: s}
}

func (b *lanesFixture) offerAll(ids ...int64) {
	for _, id := range ids {
		b.offer(testRow(id, Pending))
	}
}

// expectStarts starts every event that can start, and checks that their ids equal want.
func (b *lanesFixture) expectStarts(want ...int64) {
	b.t.Helper()
	var got []int64
	for r := b.Next(); r != nil; r = b.Next() {
		b.taken[r.ID] = r
		got = append(got, r.ID)
	}
	if !slices.Equal(got, want) {
		b.t.Fatalf("started %v, want %v", got, want)
	}
}

func (b *lanesFixture) end(id int64, kind dispatch.Kind) {
	b.finish(b.taken[id], kind == dispatch.Retry)
}

func (b *lanesFixture) settleAs(id int64, kind dispatch.Kind, applied bool) {
	b.ApplySettlements([]Settlement{{Outcome: Outcome{Row: b.taken[id], Result: &dispatch.Outcome{Kind: kind}}, Applied: applied}})
}

// expectReloads takes and returns all reload requests, and checks that their first ids equal want.
func (b *lanesFixture) expectReloads(want ...int64) (requests []Reload) {
	b.t.Helper()
	if n := b.WaitingReloads(); n != len(want) {
		b.t.Fatalf("%d reloads wait, want %v", n, want)
	}
	requests = b.TakeReloads(math.MaxInt)
	slices.SortFunc(requests, func(a, b Reload) int { return int(a.From - b.From) })
	for i, r := range requests {
		if r.From != want[i] || r.Key != testKey(int(r.From/100)) {
			b.t.Fatalf("reloads %+v, want %v", requests, want)
		}
	}
	return requests
}

func (b *lanesFixture) expectEmpty() {
	b.t.Helper()
	checkLanes(b.t, b.Lanes, nil, nil)
	if inFlight, running := b.Counts(); inFlight+running+len(b.byKey)+b.WaitingReloads() != 0 {
		b.t.Errorf("left: %+v", b.Lanes)
	}
}

func TestLanes(t *testing.T) {
	t.Parallel()
	run := func(name string, test func(t *testing.T)) {
		t.Run(name, func(t *testing.T) {
			t.Parallel()
			test(t)
		})
	}
	run("events of an aggregate start one at a time, by id", func(t *testing.T) {
		b := newLanesFixture(t)
		b.offerAll(100, 101, 102)
		for id := int64(100); id <= 102; id++ {
			b.expectStarts(id)
			b.end(id, dispatch.Delivered)
			b.settleAs(id, dispatch.Delivered, true)
		}
		b.expectEmpty()
	})
	run("aggregates run side by side up to the concurrency", func(t *testing.T) {
		b := newLanesFixture(t)
		b.offerAll(100, 200, 300, 400, 500, 600)
		if n := b.Startable(); n != 4 {
			t.Errorf("%d can be started", n)
		}
		b.expectStarts(100, 200, 300, 400)
		b.end(200, dispatch.Delivered)
		b.expectStarts(500)
	})
	run("ready lanes take turns", func(t *testing.T) {
		b := newLanesFixture(t, func(l *Limits) { l.Concurrency = 1 })
		b.offerAll(100, 101, 102, 200, 201)
		var order []int64
		for range 5 {
			r := b.Next()
			order = append(order, r.ID)
			b.finish(r, false)
		}
		if !slices.Equal(order, []int64{100, 200, 101, 201, 102}) {
			t.Errorf("order %v", order)
		}
	})
	run("a late commit goes before events with higher ids", func(t *testing.T) {
		b := newLanesFixture(t)
		b.offerAll(100, 103)
		b.expectStarts(100)
		b.offerAll(102, 101)
		b.end(100, dispatch.Delivered)
		b.expectStarts(101)
	})
	run("an event in flight is not queued twice", func(t *testing.T) {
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
	run("a full lane defers events, and reloads them when it is empty", func(t *testing.T) {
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
	run("a late commit takes the place of the last in a full lane", func(t *testing.T) {
		b := newLanesFixture(t)
		b.offerAll(101, 102, 103, 100)
		b.expectStarts(100)
		b.end(100, dispatch.Delivered)
		b.expectStarts(101)
		b.end(101, dispatch.Delivered)
		b.expectStarts(102)
		b.expectReloads(103)
	})
	run("finishing an event reports whether its lane needs a reload", func(t *testing.T) {
		b := newLanesFixture(t)
		b.offerAll(100, 101, 102, 103)
		for range 2 {
			if r := b.Next(); b.finish(r, false) {
				t.Errorf("%d is not the last of the queue", r.ID)
			}
		}
		if !b.finish(b.Next(), false) {
			t.Error("the last queued event does not request a reload")
		}
	})
	run("after a complete reload new events are queued again", func(t *testing.T) {
		b := newLanesFixture(t)
		b.offerAll(100, 101, 102, 103)
		for range 3 {
			b.finish(b.Next(), false)
		}
		request := b.expectReloads(103)[0]
		b.ApplyReload(request, []*Row{testRow(103, Pending)}, 4, false)
		b.offerAll(103, 104)
		b.expectStarts(103)
		b.end(103, dispatch.Delivered)
		b.expectStarts(104)
	})

	// The database may hold further owed events of the aggregate, which must come first.
	run("a new event waits until an owed event is settled, and is then read again", func(t *testing.T) {
		b := newLanesFixture(t)
		owed := testRow(100, Due)
		owed.Owed = true
		b.offer(owed)
		b.expectStarts(100)
		if !b.Covers(testKey(1), 101) {
			t.Error("the sweep would rescue an event that the lane is going to reload")
		}
		b.offerAll(102)
		b.end(100, dispatch.Delivered)
		b.expectStarts()
		b.expectReloads()
		b.settleAs(100, dispatch.Delivered, true)
		b.expectStarts()
		b.expectReloads(101)
	})

	run("a failed event holds its lane until its failure is committed, and then the database does", func(t *testing.T) {
		b := newLanesFixture(t)
		b.offerAll(100, 101)
		b.expectStarts(100)
		b.end(100, dispatch.Retry)
		b.offerAll(102)
		b.expectStarts()
		b.expectReloads()
		if !b.Covers(testKey(1), 101) || !b.Covers(testKey(1), 107) {
			t.Error("the later events are not covered")
		}
		b.settleAs(100, dispatch.Retry, true)
		b.expectReloads()
		b.expectEmpty()
	})
	run("a late commit before a failed event is reloaded", func(t *testing.T) {
		b := newLanesFixture(t)
		b.offerAll(105, 106)
		b.expectStarts(105)
		b.end(105, dispatch.Retry)
		b.offerAll(101)
		b.settleAs(105, dispatch.Retry, true)
		b.expectReloads(101)
	})
	run("a failure that another worker settled is reloaded", func(t *testing.T) {
		b := newLanesFixture(t)
		b.offerAll(100, 101)
		b.expectStarts(100)
		b.end(100, dispatch.Retry)
		b.settleAs(100, dispatch.Retry, false)
		b.expectReloads(100)
	})
	run("a lane that is held during its reload defers the reloaded events", func(t *testing.T) {
		b := newLanesFixture(t)
		b.offerAll(100)
		b.expectStarts(100)
		b.Defer(testKey(1), 101)
		request := b.expectReloads(101)[0]
		b.end(100, dispatch.Retry)
		b.ApplyReload(request, []*Row{testRow(101, Pending), testRow(102, Pending)}, 4, false)
		b.expectStarts()
		b.expectReloads()
		b.settleAs(100, dispatch.Retry, true)
		b.expectReloads()
		b.expectEmpty()
	})
	run("a dead letter blocks no event", func(t *testing.T) {
		b := newLanesFixture(t)
		b.offerAll(100, 101)
		b.expectStarts(100)
		b.end(100, dispatch.Dead)
		b.expectStarts(101)
	})
	run("an outcome that became a retry when it was written blocks no queued event", func(t *testing.T) {
		b := newLanesFixture(t)
		b.offerAll(100, 101)
		b.expectStarts(100)
		b.end(100, dispatch.Delivered)
		b.settleAs(100, dispatch.Retry, true)
		b.expectStarts(101)
	})
	run("without head-of-line blocking later events overtake a failure", func(t *testing.T) {
		b := newLanesFixture(t, func(l *Limits) { l.BlockOnFailure = false })
		b.offerAll(100, 101, 102)
		b.expectStarts(100)
		b.end(100, dispatch.Retry)
		b.expectStarts(101)
		b.settleAs(100, dispatch.Retry, true)
		b.Defer(testKey(1), 100)
		b.end(101, dispatch.Delivered)
		request := b.expectReloads(100)[0]
		b.ApplyReload(request, []*Row{testRow(100, Due), testRow(103, Waiting), testRow(104, Pending)}, 4, false)
		b.expectStarts(100)
		b.end(100, dispatch.Delivered)
		b.expectStarts(102)
		b.end(102, dispatch.Delivered)
		b.expectStarts(104)
	})

	run("without head-of-line blocking a retry needs only one reload", func(t *testing.T) {
		for name, rows := range map[string][]*Row{
			"many published events": {testRow(100, Due), testRow(150, Continuation)},
			"many dead letters":     {testRow(100, Due), testRow(101, Dead), testRow(102, Dead)},
		} {
			b := newLanesFixture(t, func(l *Limits) { l.BlockOnFailure = false })
			b.Defer(testKey(1), 100)
			b.ApplyReload(b.expectReloads(100)[0], rows, len(rows), false)
			b.expectStarts(100)
			if n := b.WaitingReloads(); n > 0 {
				t.Errorf("%s: %d reloads", name, n)
			}
		}
	})

	for _, kind := range []dispatch.Kind{dispatch.Delivered, dispatch.Dead} {
		run(fmt.Sprintf("a retry that is %s holds its lane until that is committed, and then the blocked events are reloaded", kind), func(t *testing.T) {
			b := newLanesFixture(t)
			b.Defer(testKey(1), 100)
			b.ApplyReload(b.expectReloads(100)[0], []*Row{testRow(100, Due), testRow(101, Pending)}, 4, false)
			b.expectStarts(100)
			b.end(100, kind)
			// A fetch that runs after the commit, but before the settlement is applied, sees 102 as
			// unblocked. 102 must still wait for 101, which was blocked earlier.
			b.offerAll(102)
			b.expectStarts()
			if !b.Covers(testKey(1), 101) {
				t.Error("101 is not covered")
			}
			b.settleAs(100, kind, true)
			b.expectReloads(101)
		})
	}
	run("a retry that fails again leaves the rest to the database", func(t *testing.T) {
		b := newLanesFixture(t)
		b.Defer(testKey(1), 100)
		b.ApplyReload(b.expectReloads(100)[0], []*Row{testRow(100, Due)}, 4, false)
		b.expectStarts(100)
		b.end(100, dispatch.Retry)
		b.settleAs(100, dispatch.Retry, true)
		b.expectEmpty()
	})
	run("an event that is deferred while in flight is reloaded once it is settled", func(t *testing.T) {
		b := newLanesFixture(t)
		b.offerAll(100)
		b.Defer(testKey(1), 100)
		b.expectStarts(100)
		b.end(100, dispatch.Delivered)
		b.expectReloads()
		b.settleAs(100, dispatch.Delivered, true)
		b.expectReloads(100)
	})
	run("a redriven event goes before the queued events", func(t *testing.T) {
		b := newLanesFixture(t)
		b.offerAll(102, 103)
		b.expectStarts(102)
		b.Defer(testKey(1), 100)
		b.ApplyReload(b.expectReloads(100)[0], []*Row{testRow(100, Due), testRow(103, Pending)}, 4, false)
		b.end(102, dispatch.Delivered)
		b.expectStarts(100)
	})

	run("a reload", func(t *testing.T) {
		for name, tc := range map[string]struct {
			rows    []*Row
			limit   int
			blocked bool
			starts  []int64 // one after another
			reload  []int64
		}{
			"without rows deletes the lane":             {},
			"is ignored if the aggregate is blocked":    {rows: []*Row{testRow(100, Pending)}, blocked: true},
			"skips dead letters":                        {rows: []*Row{testRow(100, Dead), testRow(101, Pending)}, starts: []int64{101}},
			"ends before a retry that waits":            {rows: []*Row{testRow(100, Pending), testRow(101, Waiting), testRow(102, Pending)}, starts: []int64{100}},
			"ends with a retry that is due":             {rows: []*Row{testRow(100, Pending), testRow(101, Due), testRow(102, Pending)}, starts: []int64{100, 101}},
			"resumes where a payload is missing":        {rows: []*Row{testRow(100, Pending), {ID: 101, Aggregate: testKey(1)}, testRow(102, Pending)}, starts: []int64{100}, reload: []int64{101}},
			"resumes at a placeholder":                  {rows: []*Row{testRow(100, Pending), testRow(150, Continuation)}, starts: []int64{100}, reload: []int64{150}},
			"resumes after a full page":                 {rows: []*Row{testRow(100, Pending), testRow(101, Pending)}, limit: 2, starts: []int64{100, 101}, reload: []int64{102}},
			"resumes after a full page of dead letters": {rows: []*Row{testRow(100, Dead), testRow(101, Dead)}, limit: 2, reload: []int64{102}},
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
				for _, id := range tc.starts {
					b.expectStarts(id)
					b.end(id, dispatch.Delivered)
					b.settleAs(id, dispatch.Delivered, true)
				}
				b.expectStarts()
				if len(tc.starts) == 2 && tc.rows[1].State == Due {
					tc.reload = []int64{102} // the event that the retry was blocking
				}
				if len(b.expectReloads(tc.reload...)) == 0 {
					b.expectEmpty()
				}
			})
		}
	})
	run("no more lanes are reloaded than asked for", func(t *testing.T) {
		b := newLanesFixture(t)
		for n := range 5 {
			b.Defer(testKey(n+1), int64(n+1)*100)
		}
		first := b.TakeReloads(2)
		rest := b.TakeReloads(10)
		if len(first) != 2 || len(rest) != 3 {
			t.Errorf("%d and %d", len(first), len(rest))
		}
	})

	run("a throttled event returns to the head of its lane", func(t *testing.T) {
		b := newLanesFixture(t)
		b.offerAll(100, 101)
		for range 2 {
			b.expectStarts(100)
			b.End(Outcome{Row: b.taken[100], Result: &dispatch.Outcome{Kind: dispatch.Retry, Free: true, Scope: dispatch.ScopeRate}}, nil)
		}
	})

	run("resuming a subscriber ends the pause that its receiver has asked for", func(t *testing.T) {
		b := newLanesFixture(t)
		b.offerAll(100)
		b.expectStarts(100)
		b.End(Outcome{Row: b.taken[100], Result: &dispatch.Outcome{Kind: dispatch.Retry, Free: true, Scope: dispatch.ScopeRate, Pause: time.Hour}}, nil)
		b.offerAll(200)
		b.expectStarts()
		b.Pause(true)
		b.Pause(false)
		b.expectStarts(200)
	})

	run("an event is covered while it is in flight or deferred", func(t *testing.T) {
		b := newLanesFixture(t, func(l *Limits) {
			l.LaneCap = 1
			l.Rows = 2
		})
		covered := func(want bool, id int64) {
			t.Helper()
			if got := b.Covers(testKey(int(id/100)), id); got != want {
				t.Errorf("%d: covered: %t", id, got)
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

	run("while a slot is idle the longest lane frees capacity", func(t *testing.T) {
		b := newLanesFixture(t, func(l *Limits) {
			l.LaneCap = 8
			l.Rows = 10
		})
		b.offerAll(100, 101, 102, 103, 104, 105, 106, 107)
		b.offerAll(200, 201)
		if rows, _ := b.Capacity(); rows != 0 {
			t.Errorf("capacity for %d before anything runs", rows)
		}
		b.expectStarts(100, 200)
		rows, _ := b.Capacity()
		if rows < 4 {
			t.Errorf("capacity for %d", rows)
		}
		checkLanes(t, b.Lanes, []*Row{b.taken[100], b.taken[200]}, nil)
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
	run("a large running event does not evict queued events", func(t *testing.T) {
		b := newLanesFixture(t, func(l *Limits) { l.Bytes = 10_000 })
		b.offer(&Row{ID: 100, Aggregate: testKey(1), Payload: make([]byte, 9000)})
		b.offerAll(101)
		b.expectStarts(100)
		b.Capacity()
		if b.WaitingReloads() != 0 { // 101 would be dropped and reloaded in a loop
			t.Error("the queued event was deferred")
		}
	})
	run("while all slots are busy queued events stay in memory", func(t *testing.T) {
		b := newLanesFixture(t, func(l *Limits) {
			l.LaneCap = 8
			l.Rows = 8
			l.Concurrency = 1
		})
		b.offerAll(100, 101, 102, 103, 104, 105, 106, 107)
		b.expectStarts(100)
		if rows, _ := b.Capacity(); rows != 0 {
			t.Errorf("capacity for %d", rows)
		}
	})
	run("events use capacity until they are settled", func(t *testing.T) {
		b := newLanesFixture(t, func(l *Limits) { l.Rows = 2 })
		b.offerAll(100, 200)
		b.expectStarts(100, 200)
		b.end(100, dispatch.Delivered)
		b.end(200, dispatch.Delivered)
		if rows, _ := b.Capacity(); rows != 0 {
			t.Errorf("capacity for %d", rows)
		}
		b.settleAs(100, dispatch.Delivered, true)
		if rows, _ := b.Capacity(); rows != 1 {
			t.Errorf("capacity for %d", rows)
		}
	})
	run("bytes count from the offer to the settlement", func(t *testing.T) {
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
	run("more work is needed while fewer lanes are ready than there are slots", func(t *testing.T) {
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

	run("when ownership is lost only started events stay in flight", func(t *testing.T) {
		b := newLanesFixture(t)
		b.offerAll(100, 101, 200, 201, 300, 301, 400, 401)
		b.Defer(testKey(5), 500)
		b.expectStarts(100, 200, 300, 400)
		b.end(200, dispatch.Retry)
		b.end(300, dispatch.Delivered)
		b.Discard()
		b.expectStarts()
		b.expectReloads()
		checkLanes(t, b.Lanes, []*Row{b.taken[100], b.taken[400]}, []*Row{b.taken[200], b.taken[300]})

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
	run("an event that a shutdown interrupted is no longer in flight", func(t *testing.T) {
		for _, s := range []State{Pending, Due} {
			b := newLanesFixture(t)
			b.offer(testRow(100, s))
			b.expectStarts(100)
			b.end(100, dispatch.Untouched)
			b.abandon(b.taken[100])
			b.expectEmpty()
		}
	})
}

func TestLanesShareSlots(t *testing.T) {
	t.Parallel()
	offerMany := func(b *lanesFixture, s State, from, n int64) {
		for i := range n {
			b.offer(testRow((from+i)*100, s))
		}
	}
	t.Run("retries have at most half the slots", func(t *testing.T) {
		t.Parallel()
		for concurrency, want := range map[int]int{1: 1, 2: 1, 3: 1, 8: 4} {
			b := newLanesFixture(t, func(l *Limits) { l.Concurrency = concurrency })
			offerMany(b, Due, 1, 20)
			if n := b.Startable(); n != want {
				t.Errorf("%d of %d can be started", n, concurrency)
			}
			n := 0
			for b.Next() != nil {
				n++
			}
			if n != want {
				t.Errorf("%d of %d run", n, concurrency)
			}
		}
	})
	t.Run("new events can use all slots", func(t *testing.T) {
		t.Parallel()
		b := newLanesFixture(t, func(l *Limits) { l.Concurrency = 8 })
		offerMany(b, Pending, 1, 20)
		for range 8 {
			if b.Next() == nil {
				t.Fatal("a slot stays idle")
			}
		}
	})
	t.Run("a retry that comes before the head of a ready lane counts as a retry", func(t *testing.T) {
		t.Parallel()
		b := newLanesFixture(t, func(l *Limits) { l.Concurrency = 2 })
		b.offerAll(105, 205)
		b.offer(testRow(101, Due))
		b.offer(testRow(201, Due))
		b.expectStarts(101)
		checkLanes(t, b.Lanes, []*Row{b.taken[101]}, nil)
	})
	t.Run("an event that comes before the retry of a ready lane counts as new", func(t *testing.T) {
		t.Parallel()
		b := newLanesFixture(t, func(l *Limits) { l.Concurrency = 2 })
		b.offer(testRow(105, Due))
		b.offer(testRow(205, Due))
		b.offerAll(101, 201)
		b.expectStarts(101, 201)
	})
}

// TestLanesStarveNobody keeps both new events and retries waiting, and finishes handlers in random
// order. Any four consecutive picks must include both kinds, unless retries already use their half
// of the slots.
func TestLanesStarveNobody(t *testing.T) {
	t.Parallel()
	rapid.Check(t, func(t *rapid.T) {
		concurrency := rapid.SampledFrom([]int{1, 2, 3, 4, 8, 16}).Draw(t, "concurrency")
		ls := New(Limits{Concurrency: concurrency, LaneCap: 1, Rows: 1000, Bytes: math.MaxInt, BlockOnFailure: true, Now: time.Now}, ignore)
		var running []*Row
		var id int64
		var freshStreak, retryStreak int // consecutive picks of each kind
		for range 100 {
			for ls.fresh.len() < 2 || ls.retries.len() < 2 {
				for _, s := range []State{Pending, Due} {
					id += 100
					ls.offer(&Row{ID: id, Aggregate: Aggregate{Type: fmt.Sprint(id)}, State: s})
				}
			}
			for range rapid.IntRange(0, 2).Draw(t, "ends") {
				if len(running) > 0 {
					i := rapid.IntRange(0, len(running)-1).Draw(t, "which")
					ls.finish(running[i], false)
					running = slices.Delete(running, i, i+1)
				}
			}
			retriesAtLimit := ls.retrying == max(1, concurrency/2)
			r := ls.Next()
			switch {
			case r == nil && len(running) < concurrency:
				t.Fatalf("%d of %d slots are idle", concurrency-len(running), concurrency)
			case r == nil:
				continue
			case r.State == Due:
				freshStreak = 0
				retryStreak++
			case retriesAtLimit:
				retryStreak = 0
			default:
				freshStreak++
				retryStreak = 0
			}
			running = append(running, r)
			if freshStreak > 3 || retryStreak > 3 {
				t.Fatalf("%d new events or %d retries in a row", freshStreak, retryStreak)
			}
		}
	})
}

func TestReadyList(t *testing.T) {
	t.Parallel()
	rapid.Check(t, func(t *rapid.T) {
		var q readyList
		var model []*lane
		for range 20 {
			for range rapid.IntRange(0, 1000).Draw(t, "push") {
				l := &lane{}
				q.push(l)
				model = append(model, l)
			}
			for range min(len(model), rapid.IntRange(0, 1000).Draw(t, "pop")) {
				if q.pop() != model[0] {
					t.Fatal("not first in, first out")
				}
				model = model[1:]
			}
			if q.len() != len(model) || q.empty() != (len(model) == 0) {
				t.Fatalf("%d lanes, want %d", q.len(), len(model))
			}
			if len(q.lanes) > 2*len(model)+1025 {
				t.Fatalf("%d places for %d lanes", len(q.lanes), len(model))
			}
			for i, l := range q.lanes[:cap(q.lanes)] {
				if (i < q.head || i >= len(q.lanes)) && l != nil {
					t.Fatal("the list still refers to a popped lane")
				}
			}
		}
	})
}

func checkLanes(t *testing.T, ls *Lanes, running, unsettled []*Row) {
	t.Helper()
	if err := ls.Audit(running, unsettled); err != nil {
		t.Fatal(err)
	}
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
	if len(settled) != events || !slices.IsSorted(settled) {
		t.Errorf("%d outcomes, in order: %t", len(settled), slices.IsSorted(settled))
	}
}

// offer queues one row. A pending row takes the path of a fetch, and any other that of a reload.
func (ls *Lanes) offer(r *Row) {
	if r.Payload == nil {
		r.Payload = []byte{}
	}
	if r.State == Pending {
		ls.OfferPage([]*Row{r})
	} else {
		ls.queueOrDefer(ls.laneFor(r.Aggregate), r)
	}
}

func ignore(Outcome) {}

func testKey(n int) Aggregate { return Aggregate{"thing", uuid.UUID{15: byte(n)}} }
