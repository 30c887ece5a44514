package queue

import (
	"maps"
	"math"
	"slices"
	"testing"
	"time"

	"github.com/google/uuid"

	"github.com/outbox/outbox/dispatch"
	"github.com/outbox/outbox/internal/lab/testrig/expect"
	"github.com/outbox/outbox/poller/internal/partition"
)

// lanesFixture wraps Lanes with helpers that refer to events by id. An event's aggregate is its id
// divided by 100, so the events 100 to 199 share a lane.
type lanesFixture struct {
	*Lanes
	t        *testing.T
	now      time.Time
	taken    map[int64]*Row     // the latest row that has started or was skipped
	calls    map[int64]Run      // the running events, by the first id of their run
	outcomes []Outcome          // passed to the settler, and not yet settled
	reports  []dispatch.Outcome // the failures that were reported for the log
}

func newLanesFixture(t *testing.T, adjust ...func(*Limits)) *lanesFixture {
	b := &lanesFixture{t: t, now: noon, taken: map[int64]*Row{}, calls: map[int64]Run{}}
	l := Limits{Concurrency: 4, LaneCap: 3, Rows: 6, Bytes: math.MaxInt, BlockOnFailure: true}
	l.Now = func() time.Time { return b.now }
	for _, a := range adjust {
		a(&l)
	}
	b.Lanes = New(l, func(o Outcome) {
		b.taken[o.Row.ID] = o.Row
		b.outcomes = append(b.outcomes, o)
	})
	return b
}

func withoutBlocking(l *Limits)         { l.BlockOnFailure = false }
func withSlots(n int) func(*Limits)     { return func(l *Limits) { l.Concurrency = n } }
func withBatches(n int) func(*Limits)   { return func(l *Limits) { l.Batches = n } }
func withRows(n int) func(*Limits)      { return func(l *Limits) { l.Rows = n } }
func withBytes(n int) func(*Limits)     { return func(l *Limits) { l.Bytes = n } }
func withUnsettled(n int) func(*Limits) { return func(l *Limits) { l.Unsettled = n } }
func withOnePerSecond(l *Limits)        { l.Rate = 1 }

func testKey(n int) Aggregate { return Aggregate{"thing", uuid.UUID{15: byte(n)}} }

// partitionOf returns the partition of testKey(n). Those of the aggregates 1 to 3 differ.
func partitionOf(n int) partition.Set { return 1 << partition.Of(testKey(n).ID) }

// rowBytes is the size of a [testRow].
const rowBytes = 1 + RowOverhead

func testRow(id int64, s State) *Row {
	return &Row{ID: id, Aggregate: testKey(int(id / 100)), Payload: []byte("1"), State: s}
}

func owedRow(id int64, s State) *Row {
	r := testRow(id, s)
	r.Owed = true
	return r
}

func blockedRow(id int64) *Row {
	r := testRow(id, Pending)
	r.Blocked = true
	return r
}

func unwantedRow(id int64, s State) *Row {
	r := testRow(id, s)
	r.Unwanted = true
	return r
}

func idsOf(rows []*Row) (ids []int64) {
	for _, r := range rows {
		ids = append(ids, r.ID)
	}
	return ids
}

// offer queues one row. A new event takes the path of a fetch, and any other that of a reload.
func (ls *Lanes) offer(r *Row) {
	if r.Payload == nil {
		r.Payload = []byte{}
	}
	if r.State == Pending && !r.Owed && !r.Unwanted {
		ls.OfferPage([]*Row{r})
	} else {
		ls.ApplyReload(Reload{Key: r.Aggregate}, []*Row{r}, 2, false)
	}
}

func (b *lanesFixture) offerAll(ids ...int64) {
	for _, id := range ids {
		b.offer(testRow(id, Pending))
	}
}

// startOne starts the next event, and returns its id.
func (b *lanesFixture) startOne() int64 {
	b.t.Helper()
	r := b.Next()
	if r == nil {
		b.t.Fatal("Next = nil, want an event")
	}
	b.taken[r.ID] = r
	b.calls[r.ID] = Run{r}
	return r.ID
}

// expectStarts starts every event that can start, and checks that their ids equal want.
func (b *lanesFixture) expectStarts(want ...int64) {
	b.t.Helper()
	var got []int64
	for b.Startable() > 0 {
		got = append(got, b.startOne())
	}
	if !slices.Equal(got, want) {
		b.t.Fatalf("started %v, want %v", got, want)
	}
	r := b.Next()
	if r != nil {
		b.t.Fatalf("Next = event %d, want nil: Startable is 0", r.ID)
	}
	b.audit()
}

func (b *lanesFixture) end(id int64, kind dispatch.Kind) (wakeLoop bool) {
	b.t.Helper()
	return b.endWith(id, dispatch.Outcome{Kind: kind})
}

// endWith ends the run that begins with id. It takes an outcome for each event.
func (b *lanesFixture) endWith(id int64, outcomes ...dispatch.Outcome) (wakeLoop bool) {
	b.t.Helper()
	wakeLoop = b.calls[id].End(outcomes, func(stored dispatch.Outcome) { b.reports = append(b.reports, stored) })
	delete(b.calls, id)
	b.audit()
	return wakeLoop
}

func (b *lanesFixture) settleAs(id int64, kind dispatch.Kind, applied bool) {
	b.t.Helper()
	b.outcomes = slices.DeleteFunc(b.outcomes, func(o Outcome) bool { return o.Row.ID == id })
	b.ApplySettlements([]Settlement{{Outcome: Outcome{b.taken[id], &dispatch.Outcome{Kind: kind}}, Applied: applied}})
	b.audit()
}

// deliver checks that the events start one after another, and settles each as a success.
func (b *lanesFixture) deliver(ids ...int64) {
	b.t.Helper()
	for _, id := range ids {
		b.expectStarts(id)
		b.end(id, dispatch.Delivered)
		b.settleAs(id, dispatch.Delivered, true)
	}
}

// expectReloads takes and returns all reload requests, and checks that their first ids equal want.
func (b *lanesFixture) expectReloads(want ...int64) (requests []Reload) {
	b.t.Helper()
	b.audit()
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

// expectOutcomes checks which events wait at the settler, in the order of their arrival.
func (b *lanesFixture) expectOutcomes(want ...int64) {
	b.t.Helper()
	if got := idsOf(rowsOf(b.outcomes)); !slices.Equal(got, want) {
		b.t.Fatalf("the settler has outcomes for %v, want %v", got, want)
	}
}

func (b *lanesFixture) expectInFlight(want ...int64) {
	b.t.Helper()
	if got := slices.Sorted(slices.Values(idsOf(b.InFlight()))); !slices.Equal(got, want) {
		b.t.Fatalf("events in flight = %v, want %v", got, want)
	}
}

func (b *lanesFixture) expectCapacity(want int) {
	b.t.Helper()
	rows, _ := b.Capacity()
	if rows != want {
		b.t.Errorf("capacity = %d rows, want %d", rows, want)
	}
}

func (b *lanesFixture) expectEmpty() {
	b.t.Helper()
	b.expectInFlight()
	b.expectReloads()
	expect.Equal(b.t, "lanes", len(b.byKey), 0, "an idle lane must not use memory")
}

func (b *lanesFixture) audit() {
	b.t.Helper()
	if err := auditLanes(b.Lanes, slices.Collect(maps.Values(b.calls)), b.outcomes); err != nil {
		b.t.Fatal(err)
	}
}

// auditLanes calls [Lanes.Audit], for which only the first event of a run counts as running.
func auditLanes(ls *Lanes, runs []Run, unsettled []Outcome) error {
	var heads []*Row
	others := rowsOf(unsettled)
	for _, run := range runs {
		heads = append(heads, run[0])
		others = append(others, run[1:]...)
	}
	return ls.Audit(heads, others)
}

func rowsOf(outcomes []Outcome) (rows []*Row) {
	for _, o := range outcomes {
		rows = append(rows, o.Row)
	}
	return rows
}

func ignore(Outcome) {}

// subtest runs test in parallel with its siblings.
func subtest(t *testing.T, name string, test func(*testing.T)) {
	t.Helper()
	t.Run(name, func(t *testing.T) {
		t.Parallel()
		test(t)
	})
}
