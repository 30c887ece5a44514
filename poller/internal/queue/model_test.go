package queue

import (
	"bytes"
	"math"
	"reflect"
	"slices"
	"strconv"
	"testing"
	"time"

	"pgregory.net/rapid"

	"github.com/outbox/outbox/dispatch"
	"github.com/outbox/outbox/poller/internal/partition"
)

// TestLanesNeitherLoseNorReorder plays the fetch loop, the handlers and the settler in random
// order, with little memory. Every event must be finished exactly once, in its aggregate's order.
// The oldest events are replays, which must take turns with the new ones.
func TestLanesNeitherLoseNorReorder(t *testing.T) {
	t.Parallel()
	rapid.Check(t, func(t *rapid.T) {
		m := &model{T: t, partitions: partition.All}
		limits := Limits{
			Concurrency: 1 + m.choose(3, "slots"), LaneCap: 2, Rows: 8, Bytes: math.MaxInt,
			BlockOnFailure: !m.sometimes("no blocking"), Now: func() time.Time { return noon },
		}
		if m.sometimes("budget") {
			limits.Budget = &Budget{Bytes: m.choose(8, "budget") * RowOverhead, Minimum: 1 + m.choose(2*RowOverhead, "minimum")}
		}
		if m.sometimes("yields") {
			limits.OpenWindow = func() int { return 1 }
		}
		m.lanes = New(limits, m.submit)
		for range m.choose(10, "replayed events") {
			m.replay()
		}
		work := []func(){m.fetch, m.start, m.end, m.reload, m.commit, m.settle, m.scanRetries}
		steps := slices.Concat([]func(){m.publish}, work, []func(){m.disturb})
		for range 200 {
			m.step(steps[m.choose(len(steps), "step")])
		}

		m.checkReachableRows(reflect.ValueOf(m.lanes), map[uintptr]bool{})

		m.atRest = true
		for round := 0; len(m.unfinished()) > 0; round++ {
			if round > 10*len(m.events) {
				t.Fatalf("unfinished events = %v, want none: every handler succeeds by now", idsOf(m.unfinished()))
			}
			m.step(m.regainPartitions)
			for _, step := range work {
				m.step(step)
			}
		}
		m.step(m.settle)
		m.checkReachableRows(reflect.ValueOf(m.lanes), map[uintptr]bool{})
		if b := limits.Budget; b != nil && int(b.blocked.Load()) != len(m.lanes.blocked.from) {
			t.Fatalf("the budget counts %d blocked aggregates, want %d", b.blocked.Load(), len(m.lanes.blocked.from))
		}
		if inFlight, _ := m.lanes.Counts(); inFlight == 0 && limits.Budget != nil && limits.Budget.used.Load() != 0 {
			t.Fatalf("%d bytes of the budget are used, want 0: no event is in flight", limits.Budget.used.Load())
		}
	})
}

// model surrounds one subscriber's lanes with a table of events, handlers and a settler.
type model struct {
	*rapid.T
	lanes      *Lanes
	events     []modelEvent // indexed by id
	cursor     int64        // the first id of the next fetch
	partitions partition.Set
	erasures   int64
	calls      [][]Run
	submitted  []Outcome
	committed  []Outcome
	wentAhead  *Row // the latest new event or replay to start, if one of the other kind was ready
	atRest     bool // nothing fails any more
}

type modelEvent struct {
	key       Aggregate
	attempted bool // a handler has returned an outcome
	handled   bool // that outcome is final
	// These fields are in the database.
	state    State
	finished bool
	owed     bool
}

func (m *model) choose(n int, what string) int {
	if m.atRest {
		return 0
	}
	return rapid.IntRange(0, n-1).Draw(m.T, what)
}

func (m *model) sometimes(what string) bool { return m.choose(4, what) == 3 }

func (m *model) step(do func()) {
	do()
	if err := auditLanes(m.lanes, slices.Concat(m.calls...), slices.Concat(m.submitted, m.committed)); err != nil {
		m.Fatal(err)
	}
}

// checkReachableRows fails if v leads to a row that is not in flight. Its payload would stay in
// memory without counting against any limit.
func (m *model) checkReachableRows(v reflect.Value, seen map[uintptr]bool) {
	switch v.Kind() {
	case reflect.Pointer:
		if v.IsNil() || seen[v.Pointer()] {
			return
		}
		seen[v.Pointer()] = true
		if v.Type() == reflect.TypeFor[*Row]() {
			if r := (*Row)(v.UnsafePointer()); m.lanes.inFlight[r.ID] != r {
				m.Fatalf("event %d is reachable, but no longer in flight", r.ID)
			}
		}
		m.checkReachableRows(v.Elem(), seen)
	case reflect.Struct:
		for _, field := range v.Fields() {
			m.checkReachableRows(field, seen)
		}
	case reflect.Slice:
		v = v.Slice(0, v.Cap())
		fallthrough
	case reflect.Array, reflect.Map:
		for key, element := range v.Seq2() {
			m.checkReachableRows(key, seen)
			m.checkReachableRows(element, seen)
		}
	}
}

func (m *model) publish() {
	m.events = append(m.events, modelEvent{key: testKey(1 + m.choose(3, "aggregate"))})
}

// replay adds an event that an operator sends again. Only a reload finds it.
func (m *model) replay() {
	key := testKey(2 + m.choose(4, "aggregate"))
	m.lanes.Defer(key, int64(len(m.events)))
	m.events = append(m.events, modelEvent{key: key, owed: true})
}

// unfinished reads the table. Each payload is the erasure counter at that time.
func (m *model) unfinished() (rows []*Row) {
	failed := map[Aggregate]bool{}
	payload := strconv.AppendInt(nil, m.erasures, 10)
	for id, e := range m.events {
		if !e.finished {
			rows = append(rows, &Row{ID: int64(id), Aggregate: e.key, State: e.state, Owed: e.owed, Blocked: failed[e.key], Payload: payload})
			failed[e.key] = failed[e.key] || e.state != Pending || e.owed
		}
	}
	return rows
}

func (m *model) holds(key Aggregate) bool { return m.partitions.Has(partition.Of(key.ID)) }

// modelPage is the row limit of the model's queries.
const modelPage = 3

func (m *model) query(where func(*Row) bool) []*Row {
	rows := slices.DeleteFunc(m.unfinished(), func(r *Row) bool { return !where(r) })
	rows = rows[:min(len(rows), modelPage)]
	if len(rows) > 1 && m.sometimes("byte limit") {
		rows[len(rows)-1].Payload = nil
	}
	return rows
}

func (m *model) fetch() {
	_, room := m.lanes.Capacity() // which may evict events
	if room == 0 && m.atRest {
		return
	}
	rows := m.query(func(r *Row) bool { return r.ID >= m.cursor && !r.Owed && m.holds(r.Aggregate) })
	taken, _ := m.lanes.OfferPage(rows)
	m.Logf("fetch %v", idsOf(rows[:taken]))
	if taken > 0 {
		m.cursor = rows[taken-1].ID + 1
	}
}

func (m *model) reload() {
	if _, room := m.lanes.ReloadCapacity(); room <= 0 && m.atRest {
		return
	}
	requests := m.lanes.TakeReloads(math.MaxInt)
	slices.SortFunc(requests, func(a, b Reload) int { return bytes.Compare(a.Key.ID[:], b.Key.ID[:]) })
	for _, req := range requests {
		rows := m.query(func(r *Row) bool { return r.ID >= req.From && r.Aggregate == req.Key })
		if m.sometimes("a handler ends during the reload") {
			m.end()
		}
		m.Logf("reload %v", idsOf(rows))
		m.lanes.ApplyReload(req, rows, modelPage, len(rows) > 0 && rows[0].Blocked)
	}
}

// scanRetries makes the retries due, and reports each of them once.
func (m *model) scanRetries() {
	for id, e := range m.events {
		if e.state == Waiting && !e.finished && m.holds(e.key) {
			m.events[id].state = Due
			m.lanes.Defer(e.key, int64(id))
		}
	}
}

func (m *model) start() {
	startable := m.lanes.Startable()
	first := m.lanes.Next()
	if first == nil {
		return
	}
	if window := m.lanes.window; startable == 0 || window > 0 && m.lanes.running > window {
		m.Fatalf("event %d starts as call %d, want none: %d were startable, and the window is %d", first.ID, m.lanes.running, startable, window)
	}
	m.checkTurn(first)
	batchable := func(r *Row) bool { return r.State == Pending && !r.Suspect }
	runs := []Run{{first}}
	if batchable(first) {
		runs = m.lanes.Gather(first, 1+m.choose(6, "batch size"), batchable)
	}
	for _, run := range runs {
		m.Logf("start %v", idsOf(run))
		for i, r := range run {
			m.checkStart(r, idsOf(run[:i]))
		}
	}
	m.calls = append(m.calls, runs)
}

// checkTurn checks that neither new events nor replays are passed over twice in a row.
func (m *model) checkTurn(first *Row) {
	if first.State == Due {
		return
	}
	otherKindWaits := slices.ContainsFunc(m.lanes.readyLanes(), func(l *lane) bool {
		head := l.queue[0]
		headChanged := !slices.Contains(m.lanes.listFor(head).waiting(), l)
		return head.State == Pending && head.Owed != first.Owed && !headChanged
	})
	if otherKindWaits && m.wentAhead != nil && m.wentAhead.Owed == first.Owed {
		m.Fatalf("event %d starts after %d, want replays and new events in turn", first.ID, m.wentAhead.ID)
	}
	m.wentAhead = nil
	if otherKindWaits {
		m.wentAhead = first
	}
}

func (m *model) checkStart(r *Row, earlierInRun []int64) {
	switch {
	case m.events[r.ID].handled:
		m.Fatalf("event %d starts again, want it only once: it has a final outcome", r.ID)
	case !m.holds(r.Aggregate):
		m.Fatalf("event %d starts, want it dropped: its partition was lost", r.ID)
	case string(r.Payload) != strconv.FormatInt(m.erasures, 10):
		m.Fatalf("event %d starts with payload %q, want the one read after erasure %d", r.ID, r.Payload, m.erasures)
	}
	for id, e := range m.events[:r.ID] {
		mayPass := e.handled || (e.attempted && !m.lanes.Limits().BlockOnFailure)
		if e.key == r.Aggregate && !mayPass && !slices.Contains(earlierInRun, int64(id)) {
			m.Fatalf("event %d starts, want event %d of its aggregate first", r.ID, id)
		}
	}
}

func (m *model) end() {
	if len(m.calls) == 0 {
		return
	}
	i := m.choose(len(m.calls), "call")
	runs := m.calls[i]
	m.calls = slices.Delete(m.calls, i, i+1)
	if m.sometimes("split") {
		m.lanes.Split(runs, nil)
		return
	}
	kinds := []dispatch.Kind{dispatch.Delivered, dispatch.Retry, dispatch.Delivered, dispatch.Dead}
	for _, run := range runs {
		outcomes := make([]dispatch.Outcome, len(run))
		for j := range outcomes {
			outcomes[j].Kind = kinds[m.choose(len(kinds), "outcome")]
		}
		run.End(outcomes, nil)
	}
}

func (m *model) submit(o Outcome) {
	m.Logf("event %d: %s", o.Row.ID, o.Result.Kind)
	m.events[o.Row.ID].attempted = true
	m.events[o.Row.ID].handled = o.Result.Kind != dispatch.Retry
	m.submitted = append(m.submitted, o)
}

func (m *model) commit() {
	for _, o := range m.submitted {
		if o.Result.Kind == dispatch.Retry {
			m.events[o.Row.ID].state = Waiting
		} else {
			m.events[o.Row.ID].finished = true
		}
	}
	m.committed = append(m.committed, m.submitted...)
	m.submitted = nil
}

func (m *model) settle() {
	for _, o := range m.committed {
		m.Logf("settle %d", o.Row.ID)
		m.lanes.ApplySettlements([]Settlement{{Outcome: o, Applied: !m.sometimes("lost response")}})
	}
	m.committed = nil
}

func (m *model) disturb() {
	switch {
	case m.lanes.Limits().OpenWindow != nil && m.sometimes("adjust the window"):
		m.lanes.SetWindow(m.choose(3, "window"))
	case m.sometimes("erase"):
		m.erasures++
		m.lanes.NoteErasures(m.erasures)
	case m.sometimes("lose a partition"):
		m.partitions = m.partitions.Without(partitionOf(1 + m.choose(3, "aggregate")))
		m.lanes.SetPartitions(m.partitions)
	default:
		m.regainPartitions()
	}
}

// regainPartitions takes lost partitions back once they are idle, and scans them from the start.
func (m *model) regainPartitions() {
	idle := m.lanes.Idle(partition.All.Without(m.partitions))
	if idle == 0 {
		return
	}
	m.partitions |= idle
	m.lanes.SetPartitions(m.partitions)
	m.cursor = 0
	for id, e := range m.events {
		if (e.state == Due || e.owed) && !e.finished && idle.Has(partition.Of(e.key.ID)) {
			m.lanes.Defer(e.key, int64(id))
		}
	}
}
