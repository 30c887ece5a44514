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

// lanesBench is lanes with short ways to say what happens. Events are named by their ids; those of
// one hundred belong to one aggregate.
type lanesBench struct {
	*Lanes
	t     *testing.T
	taken map[int64]*Row
}

func newLanesBench(t *testing.T, adjust ...func(*Limits)) *lanesBench {
	l := Limits{Concurrency: 4, LaneCap: 3, Rows: 6, Bytes: math.MaxInt, HoldBack: true, Now: time.Now}
	for _, a := range adjust {
		a(&l)
	}
	return &lanesBench{Lanes: New(l, ignore), t: t, taken: map[int64]*Row{}}
}

func testRow(id int64, s State) *Row {
	return &Row{ID: id, Aggregate: testKey(int(id / 100)), Payload: []byte("1"), State: s}
}

func (b *lanesBench) offerAll(ids ...int64) {
	for _, id := range ids {
		b.offer(testRow(id, Pending))
	}
}

// starts starts everything that can be started and checks that it is this.
func (b *lanesBench) starts(want ...int64) {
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

func (b *lanesBench) end(id int64, kind dispatch.Kind) {
	b.takeBack(b.taken[id], kind == dispatch.Retry)
}

func (b *lanesBench) settleAs(id int64, kind dispatch.Kind, applied bool) {
	b.Settled([]Settlement{{Outcome: Outcome{Row: b.taken[id], Result: &dispatch.Outcome{Kind: kind}}, Applied: applied}})
}

// wantsReload checks that the lanes want to be reloaded from these ids, and has the requests.
func (b *lanesBench) wantsReload(want ...int64) (requests []Reload) {
	b.t.Helper()
	if n := b.WaitingReloads(); n != len(want) {
		b.t.Fatalf("%d reloads wait, want %v", n, want)
	}
	requests = b.Reloadable(math.MaxInt)
	slices.SortFunc(requests, func(a, b Reload) int { return int(a.From - b.From) })
	for i, r := range requests {
		if r.From != want[i] || r.Key != testKey(int(r.From/100)) {
			b.t.Fatalf("reloads %+v, want %v", requests, want)
		}
	}
	return requests
}

func (b *lanesBench) isEmpty() {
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
		b := newLanesBench(t)
		b.offerAll(100, 101, 102)
		for id := int64(100); id <= 102; id++ {
			b.starts(id)
			b.end(id, dispatch.Delivered)
			b.settleAs(id, dispatch.Delivered, true)
		}
		b.isEmpty()
	})
	run("aggregates run side by side up to the concurrency", func(t *testing.T) {
		b := newLanesBench(t)
		b.offerAll(100, 200, 300, 400, 500, 600)
		if n := b.Startable(); n != 4 {
			t.Errorf("%d can be started", n)
		}
		b.starts(100, 200, 300, 400)
		b.end(200, dispatch.Delivered)
		b.starts(500)
	})
	run("ready lanes take turns", func(t *testing.T) {
		b := newLanesBench(t, func(l *Limits) { l.Concurrency = 1 })
		b.offerAll(100, 101, 102, 200, 201)
		var order []int64
		for range 5 {
			r := b.Next()
			order = append(order, r.ID)
			b.takeBack(r, false)
		}
		if !slices.Equal(order, []int64{100, 200, 101, 201, 102}) {
			t.Errorf("order %v", order)
		}
	})
	run("a late commit goes before what was drawn after it", func(t *testing.T) {
		b := newLanesBench(t)
		b.offerAll(100, 103)
		b.starts(100)
		b.offerAll(102, 101)
		b.end(100, dispatch.Delivered)
		b.starts(101)
	})
	run("what is in flight is offered in vain", func(t *testing.T) {
		b := newLanesBench(t)
		b.offerAll(100, 101)
		b.starts(100)
		b.offerAll(100, 101)
		b.end(100, dispatch.Delivered)
		b.offerAll(100)
		b.starts(101)
		b.end(101, dispatch.Delivered)
		b.starts()
		b.settleAs(100, dispatch.Delivered, true)
		b.settleAs(101, dispatch.Delivered, true)
		b.isEmpty()
	})
	run("what a lane cannot hold is reloaded from the first on when it has run empty", func(t *testing.T) {
		b := newLanesBench(t)
		b.offerAll(100, 101, 102, 103, 104)
		b.wantsReload()
		for id := int64(100); id <= 101; id++ {
			b.starts(id)
			b.end(id, dispatch.Delivered)
		}
		b.offerAll(105) // there is room again, and it would overtake
		b.wantsReload()
		b.starts(102)
		b.wantsReload(103)
	})
	run("a late commit takes the place of the last in a full lane", func(t *testing.T) {
		b := newLanesBench(t)
		b.offerAll(101, 102, 103, 100)
		b.starts(100)
		b.end(100, dispatch.Delivered)
		b.starts(101)
		b.end(101, dispatch.Delivered)
		b.starts(102)
		b.wantsReload(103)
	})
	run("a handler that ends says whether there is something to reload", func(t *testing.T) {
		b := newLanesBench(t)
		b.offerAll(100, 101, 102, 103)
		for range 2 {
			if r := b.Next(); b.takeBack(r, false) {
				t.Errorf("%d is not the last of the queue", r.ID)
			}
		}
		if !b.takeBack(b.Next(), false) {
			t.Error("the last of the queue says nothing of the rest")
		}
	})
	run("while a reload is under way new events are passed over only if need be", func(t *testing.T) {
		b := newLanesBench(t)
		b.offerAll(100, 101, 102, 103)
		for range 3 {
			b.takeBack(b.Next(), false)
		}
		request := b.wantsReload(103)[0]
		b.Reloaded(request, []*Row{testRow(103, Pending)}, 4, false)
		b.offerAll(103, 104)
		b.starts(103)
		b.end(103, dispatch.Delivered)
		b.starts(104)
	})

	run("a failed event holds its lane until its failure is committed, and then the database does", func(t *testing.T) {
		b := newLanesBench(t)
		b.offerAll(100, 101)
		b.starts(100)
		b.end(100, dispatch.Retry)
		b.offerAll(102)
		b.starts()
		b.wantsReload()
		if !b.Covers(testKey(1), 101) || !b.Covers(testKey(1), 107) {
			t.Error("what follows is not covered")
		}
		b.settleAs(100, dispatch.Retry, true)
		b.wantsReload()
		b.isEmpty()
	})
	run("a late commit before a failed event is reloaded", func(t *testing.T) {
		b := newLanesBench(t)
		b.offerAll(105, 106)
		b.starts(105)
		b.end(105, dispatch.Retry)
		b.offerAll(101)
		b.settleAs(105, dispatch.Retry, true)
		b.wantsReload(101)
	})
	run("a failure that somebody else settled is looked at again", func(t *testing.T) {
		b := newLanesBench(t)
		b.offerAll(100, 101)
		b.starts(100)
		b.end(100, dispatch.Retry)
		b.settleAs(100, dispatch.Retry, false)
		b.wantsReload(100)
	})
	run("a lane that is held during its reload passes over what comes", func(t *testing.T) {
		b := newLanesBench(t)
		b.offerAll(100)
		b.starts(100)
		b.Pass(testKey(1), 101)
		request := b.wantsReload(101)[0]
		b.end(100, dispatch.Retry)
		b.Reloaded(request, []*Row{testRow(101, Pending), testRow(102, Pending)}, 4, false)
		b.starts()
		b.wantsReload()
		b.settleAs(100, dispatch.Retry, true)
		b.wantsReload()
		b.isEmpty()
	})
	run("a dead event holds back nothing", func(t *testing.T) {
		b := newLanesBench(t)
		b.offerAll(100, 101)
		b.starts(100)
		b.end(100, dispatch.Dead)
		b.starts(101)
	})
	run("an outcome that became a retry when it was written holds back nothing that is in memory", func(t *testing.T) {
		b := newLanesBench(t)
		b.offerAll(100, 101)
		b.starts(100)
		b.end(100, dispatch.Delivered)
		b.settleAs(100, dispatch.Retry, true)
		b.starts(101)
	})
	run("where failures do not hold back", func(t *testing.T) {
		b := newLanesBench(t, func(l *Limits) { l.HoldBack = false })
		b.offerAll(100, 101, 102)
		b.starts(100)
		b.end(100, dispatch.Retry)
		b.starts(101)
		b.settleAs(100, dispatch.Retry, true)
		b.Pass(testKey(1), 100)
		b.end(101, dispatch.Delivered)
		request := b.wantsReload(100)[0]
		b.Reloaded(request, []*Row{testRow(100, Due), testRow(103, Waiting), testRow(104, Pending)}, 4, false)
		b.starts(100)
		b.end(100, dispatch.Delivered)
		b.starts(102)
		b.end(102, dispatch.Delivered)
		b.starts(104)
	})

	run("and then a retry is reloaded alone, however much follows it", func(t *testing.T) {
		for name, rows := range map[string][]*Row{
			"many published events": {testRow(100, Due), testRow(150, Further)},
			"many dead letters":     {testRow(100, Due), testRow(101, Dead), testRow(102, Dead)},
		} {
			b := newLanesBench(t, func(l *Limits) { l.HoldBack = false })
			b.Pass(testKey(1), 100)
			b.Reloaded(b.wantsReload(100)[0], rows, len(rows), false)
			b.starts(100)
			if n := b.WaitingReloads(); n > 0 {
				t.Errorf("%s: %d reloads", name, n)
			}
		}
	})

	for _, kind := range []dispatch.Kind{dispatch.Delivered, dispatch.Dead} {
		run(fmt.Sprintf("a retry that is %s holds its lane until that is committed, and what it blocked is reloaded", kind), func(t *testing.T) {
			b := newLanesBench(t)
			b.Pass(testKey(1), 100)
			b.Reloaded(b.wantsReload(100)[0], []*Row{testRow(100, Due), testRow(101, Pending)}, 4, false)
			b.starts(100)
			b.end(100, kind)
			// A fetch between the commit and its settlement sees 102 as free, and 101 had been
			// passed over as blocked.
			b.offerAll(102)
			b.starts()
			if !b.Covers(testKey(1), 101) {
				t.Error("101 would be rescued")
			}
			b.settleAs(100, kind, true)
			b.wantsReload(101)
		})
	}
	run("a retry that fails again leaves the rest to the database", func(t *testing.T) {
		b := newLanesBench(t)
		b.Pass(testKey(1), 100)
		b.Reloaded(b.wantsReload(100)[0], []*Row{testRow(100, Due)}, 4, false)
		b.starts(100)
		b.end(100, dispatch.Retry)
		b.settleAs(100, dispatch.Retry, true)
		b.isEmpty()
	})
	run("an event that is passed and in flight is reloaded once it is settled", func(t *testing.T) {
		b := newLanesBench(t)
		b.offerAll(100)
		b.Pass(testKey(1), 100)
		b.starts(100)
		b.end(100, dispatch.Delivered)
		b.wantsReload()
		b.settleAs(100, dispatch.Delivered, true)
		b.wantsReload(100)
	})
	run("a redriven event comes before what is queued", func(t *testing.T) {
		b := newLanesBench(t)
		b.offerAll(102, 103)
		b.starts(102)
		b.Pass(testKey(1), 100)
		b.Reloaded(b.wantsReload(100)[0], []*Row{testRow(100, Due), testRow(103, Pending)}, 4, false)
		b.end(102, dispatch.Delivered)
		b.starts(100)
	})

	run("a reload", func(t *testing.T) {
		for name, tc := range map[string]struct {
			rows    []*Row
			limit   int
			blocked bool
			starts  []int64 // one after another
			reload  []int64
		}{
			"of nothing leaves nothing":                    {},
			"is vain behind an event in retry":             {rows: []*Row{testRow(100, Pending)}, blocked: true},
			"skips dead letters":                           {rows: []*Row{testRow(100, Dead), testRow(101, Pending)}, starts: []int64{101}},
			"ends before a retry that waits":               {rows: []*Row{testRow(100, Pending), testRow(101, Waiting), testRow(102, Pending)}, starts: []int64{100}},
			"ends with a retry that is due":                {rows: []*Row{testRow(100, Pending), testRow(101, Due), testRow(102, Pending)}, starts: []int64{100, 101}},
			"goes on where a payload is missing":           {rows: []*Row{testRow(100, Pending), {ID: 101, Aggregate: testKey(1)}, testRow(102, Pending)}, starts: []int64{100}, reload: []int64{101}},
			"goes on where the database says":              {rows: []*Row{testRow(100, Pending), testRow(150, Further)}, starts: []int64{100}, reload: []int64{150}},
			"goes on behind a full answer":                 {rows: []*Row{testRow(100, Pending), testRow(101, Pending)}, limit: 2, starts: []int64{100, 101}, reload: []int64{102}},
			"goes on behind a full answer of dead letters": {rows: []*Row{testRow(100, Dead), testRow(101, Dead)}, limit: 2, reload: []int64{102}},
		} {
			t.Run(name, func(t *testing.T) {
				t.Parallel()
				b := newLanesBench(t)
				b.Pass(testKey(1), 100)
				limit := tc.limit
				if limit == 0 {
					limit = 4
				}
				b.Reloaded(b.wantsReload(100)[0], tc.rows, limit, tc.blocked)
				for _, id := range tc.starts {
					b.starts(id)
					b.end(id, dispatch.Delivered)
					b.settleAs(id, dispatch.Delivered, true)
				}
				b.starts()
				if len(tc.starts) == 2 && tc.rows[1].State == Due {
					tc.reload = []int64{102} // what it blocked
				}
				if len(b.wantsReload(tc.reload...)) == 0 {
					b.isEmpty()
				}
			})
		}
	})
	run("no more lanes are reloaded than asked for", func(t *testing.T) {
		b := newLanesBench(t)
		for n := range 5 {
			b.Pass(testKey(n+1), int64(n+1)*100)
		}
		first := b.Reloadable(2)
		rest := b.Reloadable(10)
		if len(first) != 2 || len(rest) != 3 {
			t.Errorf("%d and %d", len(first), len(rest))
		}
	})

	run("an event of which the attempt does not count is the first of its lane again", func(t *testing.T) {
		b := newLanesBench(t)
		now := time.Now()
		b.limits.Now = func() time.Time { return now }
		b.offerAll(100, 101)
		for range 2 {
			b.starts(100)
			b.End(Outcome{Row: b.taken[100], Result: &dispatch.Outcome{Kind: dispatch.Retry, Free: true, Scope: dispatch.ScopeRate}})
			b.starts()
			now = b.StartAt()
		}
	})

	run("resuming a subscriber ends the pause that its receiver has asked for", func(t *testing.T) {
		b := newLanesBench(t)
		b.offerAll(100)
		b.starts(100)
		b.End(Outcome{Row: b.taken[100], Result: &dispatch.Outcome{Kind: dispatch.Retry, Free: true, Scope: dispatch.ScopeRate, Pause: time.Hour}})
		b.offerAll(200)
		b.starts()
		b.Pause(true)
		b.Pause(false)
		b.starts(200)
	})

	run("an event is covered while it is in flight or left to its lane", func(t *testing.T) {
		b := newLanesBench(t, func(l *Limits) {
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
		b.starts(100)
		covered(true, 100)
		b.end(100, dispatch.Delivered)
		covered(true, 100)
		b.settleAs(100, dispatch.Delivered, true)
		covered(false, 100)
	})

	run("while a slot is idle what is queued makes room", func(t *testing.T) {
		b := newLanesBench(t, func(l *Limits) {
			l.LaneCap = 8
			l.Rows = 10
		})
		b.offerAll(100, 101, 102, 103, 104, 105, 106, 107)
		b.offerAll(200, 201)
		if rows, _ := b.Room(); rows != 0 {
			t.Errorf("room for %d before anything runs", rows)
		}
		b.starts(100, 200)
		rows, _ := b.Room()
		if rows < 4 {
			t.Errorf("room for %d", rows)
		}
		checkLanes(t, b.Lanes, []*Row{b.taken[100], b.taken[200]}, nil)
		b.end(200, dispatch.Delivered)
		b.starts(201) // the longest gave up its tail, and this is not the longest
		for id := int64(100); ; id++ {
			b.end(id, dispatch.Delivered)
			if b.WaitingReloads() > 0 {
				b.wantsReload(id + 1)
				break
			}
			b.starts(id + 1)
		}
	})
	run("what is being handled does not keep others from being queued", func(t *testing.T) {
		b := newLanesBench(t, func(l *Limits) { l.Bytes = 10_000 })
		b.offer(&Row{ID: 100, Aggregate: testKey(1), Payload: make([]byte, 9000)})
		b.offerAll(101)
		b.starts(100)
		b.Room()
		if b.WaitingReloads() != 0 { // it would be read again and again
			t.Error("it gave up what was queued")
		}
	})
	run("while all slots are busy what is queued stays", func(t *testing.T) {
		b := newLanesBench(t, func(l *Limits) {
			l.LaneCap = 8
			l.Rows = 8
			l.Concurrency = 1
		})
		b.offerAll(100, 101, 102, 103, 104, 105, 106, 107)
		b.starts(100)
		if rows, _ := b.Room(); rows != 0 {
			t.Errorf("room for %d", rows)
		}
	})
	run("what waits to be settled does not make room", func(t *testing.T) {
		b := newLanesBench(t, func(l *Limits) { l.Rows = 2 })
		b.offerAll(100, 200)
		b.starts(100, 200)
		b.end(100, dispatch.Delivered)
		b.end(200, dispatch.Delivered)
		if rows, _ := b.Room(); rows != 0 {
			t.Errorf("room for %d", rows)
		}
		b.settleAs(100, dispatch.Delivered, true)
		if rows, _ := b.Room(); rows != 1 {
			t.Errorf("room for %d", rows)
		}
	})
	run("bytes count from the offer to the settlement", func(t *testing.T) {
		b := newLanesBench(t, func(l *Limits) { l.Bytes = 10_000 })
		size := testRow(100, Pending).size()
		left := func(want int) {
			t.Helper()
			if _, bytes := b.Room(); bytes != want {
				t.Errorf("room for %d bytes, want %d", bytes, want)
			}
		}
		b.offerAll(100, 101)
		left(10_000 - 2*size)
		b.starts(100)
		b.end(100, dispatch.Delivered)
		left(10_000 - 2*size)
		b.settleAs(100, dispatch.Delivered, true)
		left(10_000 - size)
	})
	run("it is hungry while fewer lanes are ready than there are slots", func(t *testing.T) {
		b := newLanesBench(t)
		for n := range int64(4) {
			if !b.Hungry() {
				t.Errorf("not hungry with %d", n)
			}
			b.offerAll((n + 1) * 100)
		}
		if b.Hungry() {
			t.Error("hungry with 4")
		}
	})

	run("when ownership is lost only what handlers have stays", func(t *testing.T) {
		b := newLanesBench(t)
		b.offerAll(100, 101, 200, 201, 300, 301, 400, 401)
		b.Pass(testKey(5), 500)
		b.starts(100, 200, 300, 400)
		b.end(200, dispatch.Retry)
		b.end(300, dispatch.Delivered)
		b.Discard()
		b.starts()
		b.wantsReload()
		checkLanes(t, b.Lanes, []*Row{b.taken[100], b.taken[400]}, []*Row{b.taken[200], b.taken[300]})

		// Owner again: what is in flight is not taken twice, and what follows keeps its place.
		b.offerAll(100, 101, 200, 201, 300, 301, 400, 401)
		b.starts(301)
		b.end(100, dispatch.Delivered)
		b.starts(101)
		b.end(400, dispatch.Retry)
		b.settleAs(200, dispatch.Retry, true)
		b.starts()
	})
	run("what shutdown cut off is in flight no more", func(t *testing.T) {
		for _, s := range []State{Pending, Due} {
			b := newLanesBench(t)
			b.offer(testRow(100, s))
			b.starts(100)
			b.end(100, dispatch.Untouched)
			b.abandon(b.taken[100])
			b.isEmpty()
		}
	})
}

func TestLanesShareSlots(t *testing.T) {
	t.Parallel()
	many := func(b *lanesBench, s State, from, n int64) {
		for i := range n {
			b.offer(testRow((from+i)*100, s))
		}
	}
	t.Run("retries have at most half the slots", func(t *testing.T) {
		t.Parallel()
		for concurrency, want := range map[int]int{1: 1, 2: 1, 3: 1, 8: 4} {
			b := newLanesBench(t, func(l *Limits) { l.Concurrency = concurrency })
			many(b, Due, 1, 20)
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
	t.Run("new events can have all", func(t *testing.T) {
		t.Parallel()
		b := newLanesBench(t, func(l *Limits) { l.Concurrency = 8 })
		many(b, Pending, 1, 20)
		for range 8 {
			if b.Next() == nil {
				t.Fatal("a slot stays idle")
			}
		}
	})
	t.Run("a retry that comes before the head of a ready lane counts as one", func(t *testing.T) {
		t.Parallel()
		b := newLanesBench(t, func(l *Limits) { l.Concurrency = 2 })
		b.offerAll(105, 205)
		b.offer(testRow(101, Due))
		b.offer(testRow(201, Due))
		b.starts(101)
		checkLanes(t, b.Lanes, []*Row{b.taken[101]}, nil)
	})
	t.Run("an event that comes before the retry of a ready lane does not", func(t *testing.T) {
		t.Parallel()
		b := newLanesBench(t, func(l *Limits) { l.Concurrency = 2 })
		b.offer(testRow(105, Due))
		b.offer(testRow(205, Due))
		b.offerAll(101, 201)
		b.starts(101, 201)
	})
}

// TestLanesStarveNobody keeps new events and retries waiting, and ends handlers as a schedule of
// the test's choice has it: among any four picks while both wait there are one of each, if the
// retries have not their half already.
func TestLanesStarveNobody(t *testing.T) {
	t.Parallel()
	rapid.Check(t, func(t *rapid.T) {
		concurrency := rapid.SampledFrom([]int{1, 2, 3, 4, 8, 16}).Draw(t, "concurrency")
		ls := New(Limits{Concurrency: concurrency, LaneCap: 1, Rows: 1000, Bytes: math.MaxInt, HoldBack: true, Now: time.Now}, ignore)
		var running []*Row
		// picks in a row without the other
		id := int64(0)
		freshRow := 0
		retryRow := 0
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
					ls.takeBack(running[i], false)
					running = slices.Delete(running, i, i+1)
				}
			}
			half := ls.retrying == max(1, concurrency/2)
			r := ls.Next()
			switch {
			case r == nil && len(running) < concurrency:
				t.Fatalf("%d of %d slots are idle", concurrency-len(running), concurrency)
			case r == nil:
				continue
			case r.State == Due:
				freshRow = 0
				retryRow = retryRow + 1
			case half:
				retryRow = 0
			default:
				freshRow = freshRow + 1
				retryRow = 0
			}
			running = append(running, r)
			if freshRow > 3 || retryRow > 3 {
				t.Fatalf("%d new events or %d retries in a row", freshRow, retryRow)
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
					t.Fatal("it still refers to a lane that has been taken")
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

// Handlers of one lane follow one another on several goroutines. The settler gets their outcomes in
// the lane's order all the same: else a crash could leave a hole behind what is published.
func TestSettlerGetsALaneInOrder(t *testing.T) {
	t.Parallel()
	const events = 5000
	l := Limits{Concurrency: 8, LaneCap: events, Rows: 2 * events, Bytes: math.MaxInt, HoldBack: true, Now: time.Now}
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
					ls.End(Outcome{Row: r, Result: Delivered})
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

// offer takes one row: a pending one as from a fetch, another as from a reload.
func (ls *Lanes) offer(r *Row) {
	if r.Payload == nil {
		r.Payload = []byte{}
	}
	if r.State == Pending {
		ls.OfferPage([]*Row{r})
	} else {
		ls.put(ls.lane(r.Aggregate), r)
	}
}

func ignore(Outcome) {}

func testKey(n int) Aggregate { return Aggregate{"thing", uuid.UUID{15: byte(n)}} }
