package flow

import (
	"encoding/binary"
	"runtime/debug"
	"slices"
	"sort"
	"testing"
	"time"

	"pgregory.net/rapid"

	"github.com/outbox/outbox/dispatch"
)

func TestMain(m *testing.M) {
	debug.SetGCPercent(800) // The simulations keep so little memory that the collector would never rest.
	m.Run()
}

// These are the outcomes that the dispatcher produces for typical responses of a receiver.
var (
	ok          = dispatch.Outcome{Kind: dispatch.Delivered}
	bad         = dispatch.Outcome{Kind: dispatch.Retry, Delay: time.Hour}
	blocked     = dispatch.Outcome{Kind: dispatch.Retry, Delay: 5 * time.Second, Free: true, Scope: dispatch.ScopeDestination}
	notFound    = dispatch.Outcome{Kind: dispatch.Retry, Delay: time.Hour, Scope: dispatch.ScopeDestination, Unavailable: true}
	badGateway  = dispatch.Outcome{Kind: dispatch.Retry, Delay: time.Hour, Scope: dispatch.ScopeReceiver, Unavailable: true}
	overloaded  = dispatch.Outcome{Kind: dispatch.Retry, Delay: time.Second, Free: true, Scope: dispatch.ScopeReceiver, Unavailable: true, Overloaded: true}
	unreachable = dispatch.Outcome{Kind: dispatch.Retry, Delay: time.Second, Free: true, Scope: dispatch.ScopeReceiver, Unavailable: true, Surely: true}
)

func tooMany(pause time.Duration) dispatch.Outcome {
	return dispatch.Outcome{Kind: dispatch.Retry, Delay: max(pause, time.Second), Free: true, Scope: dispatch.ScopeRate, Pause: pause}
}

var noon = time.Date(2026, 1, 1, 12, 0, 0, 0, time.UTC)

// simulation runs a [Control] between a fake queue and a fake receiver, in simulated time. Like the
// real queue, it keeps each aggregate in order and alternates between retries and new events. It
// checks the package's invariants at each call.
type simulation struct {
	Control
	t       rapid.TB
	slots   int
	latency time.Duration
	respond func(Event) dispatch.Outcome
	delay   func() time.Duration // optional extra latency of the latest response
	ended   func(e Event, o dispatch.Outcome, stored *dispatch.Outcome)

	now, pausedUntil time.Duration
	fresh, retries   []Event              // events that are ready to start
	behind           map[[16]byte][]Event // events behind each aggregate's first one
	running, stored  []*timedEvent        // calls and stored retries, sorted by time
	spare            []*timedEvent        // for reuse, because the tests make millions of calls
	turn             int
	lastID           int64
	requests         int
	counted          int                     // number of counted attempts
	notBefore        map[int64]time.Duration // earliest next counted attempt, by event id
	delivered        int
}

// timedEvent is either a running call with its end time, or a stored retry with its due time.
type timedEvent struct {
	Event
	at      time.Duration
	call    Call
	outcome dispatch.Outcome
}

func newSimulation(t rapid.TB) *simulation {
	return &simulation{
		t:         t,
		slots:     64,
		latency:   5 * time.Millisecond,
		behind:    make(map[[16]byte][]Event),
		notBefore: make(map[int64]time.Duration),
	}
}

// publish adds n events, each in its own aggregate.
func (w *simulation) publish(n int, eventType string) {
	for range n {
		w.publishFor(-w.lastID-1, eventType)
	}
}

// publishFor adds an event of an aggregate, and returns the event's id.
func (w *simulation) publishFor(aggregate int64, eventType string) int64 {
	w.lastID++
	e := Event{ID: w.lastID, Kind: Kind{Type: eventType}}
	binary.BigEndian.PutUint64(e.Aggregate[:], uint64(aggregate))
	waiting, busy := w.behind[e.Aggregate]
	if busy {
		w.behind[e.Aggregate] = append(waiting, e)
	} else {
		w.behind[e.Aggregate] = nil
		w.enqueue(e)
	}
	return e.ID
}

func (w *simulation) enqueue(e Event) {
	if e.Retry {
		w.retries = append(w.retries, e)
	} else {
		w.fresh = append(w.fresh, e)
	}
}

func (w *simulation) Status() Status { return w.Control.Status(noon.Add(w.now)) }

// restart simulates a new worker, which loses all in-memory state.
func (w *simulation) restart() {
	for _, c := range w.running {
		w.enqueue(c.Event)
	}
	w.running = nil
	w.pausedUntil = 0
	w.Control = Control{}
}

// run advances the simulation by d, or until all events are delivered.
func (w *simulation) run(d time.Duration) {
	w.runUntil(d, func() bool { return w.delivered == int(w.lastID) })
}

func (w *simulation) runUntil(d time.Duration, done func() bool) {
	end := w.now + d
	for w.now < end {
		for len(w.running) > 0 && w.running[0].at <= w.now {
			c := w.running[0]
			w.running = w.running[1:]
			w.end(c)
			w.spare = append(w.spare, c)
		}
		for len(w.stored) > 0 && w.stored[0].at <= w.now {
			w.enqueue(w.stored[0].Event)
			w.spare = append(w.spare, w.stored[0])
			w.stored = w.stored[1:]
		}
		if done() {
			return
		}
		next := end
		later := w.start()
		if !later.IsZero() {
			next = min(next, later.Sub(noon))
		} else if len(w.fresh)+len(w.retries) > 0 && len(w.running) == 0 {
			w.t.Fatalf("at %s, events wait without a running call or a time to ask again, want one of them (invariant 3)", w.now)
		}
		for _, list := range [][]*timedEvent{w.running, w.stored} {
			if len(list) > 0 {
				next = min(next, list[0].at)
			}
		}
		w.now = next
	}
}

// start starts every permitted call. It returns the time at which more may start, if that is known.
func (w *simulation) start() (later time.Time) {
	now := noon.Add(w.now)
	for len(w.fresh)+len(w.retries) > 0 && len(w.running) < w.slots {
		p, later := w.Permit(now)
		e, found := w.take(p)
		if !found {
			return later
		}
		if w.now < w.pausedUntil {
			w.t.Fatalf("a call starts at %s, want none before the pause ends at %s (invariant 1)", w.now, w.pausedUntil)
		}
		w.requests++
		call := w.Start(p, now)
		outcome := w.respond(e)
		c := timedEvent{Event: e, at: w.now + w.latency, call: call, outcome: outcome}
		if w.delay != nil {
			c.at += w.delay()
		}
		w.running = w.insert(w.running, c)
	}
	return later
}

// take dequeues the event that may start under the permit p.
func (w *simulation) take(p Permit) (e Event, found bool) {
	i := -1
	switch p {
	case Any:
		w.turn++
		i = 0
		if len(w.retries) > 0 && w.turn%2 == 0 {
			i = len(w.fresh)
		}
	case Probe:
		i = w.Pick(w.ready)
	case Newest:
		for j := len(w.fresh) - 1; j >= max(0, len(w.fresh)-256) && i < 0; j-- {
			if w.MayBypass(w.fresh[j]) {
				i = j
			}
		}
	case Untried:
		i = min(0, len(w.fresh)-1)
	}
	if i < 0 {
		return e, false
	}
	list := &w.fresh
	if i >= len(w.fresh) {
		i -= len(w.fresh)
		list = &w.retries
	}
	e = (*list)[i]
	*list = without(*list, i)
	return e, true
}

// without removes the event at index i, and moves only the shorter side of the list.
func without(list []Event, i int) []Event {
	if i >= len(list)/2 {
		return slices.Delete(list, i, i+1)
	}
	copy(list[1:], list[:i])
	return list[1:]
}

// ready yields the events that can start. Like the real queue, it holds a limited number in memory.
func (w *simulation) ready(yield func(int, Event) bool) {
	const memory = 2000
	for i := 0; i < len(w.fresh); i++ {
		if i == memory {
			i = max(i, len(w.fresh)-w.slots) // the newest events are in memory too
		}
		if !yield(i, w.fresh[i]) {
			return
		}
	}
	for i, e := range w.retries {
		if !yield(len(w.fresh)+i, e) {
			return
		}
	}
}

func (w *simulation) end(c *timedEvent) {
	e := c.Event
	o := c.outcome
	now := noon.Add(w.now)
	if o.Kind == dispatch.Delivered && w.Unrestricted() {
		now = time.Time{}
	}
	stored := w.Ended(c.call, e, &c.outcome, now)
	if c.outcome != o {
		w.t.Fatalf("Ended changed its argument to %+v, want it to remain %+v", c.outcome, o)
	}
	if !w.throttle.pausedUntil.IsZero() {
		w.pausedUntil = max(w.pausedUntil, w.throttle.pausedUntil.Sub(noon))
	}
	if w.ended != nil {
		w.ended(e, o, stored)
	}
	switch {
	case stored == nil && o.Pause > 0:
		w.t.Fatalf("%+v is requeued, want a stored retry: the event must wait for its pause", o)
	case stored == nil:
		w.enqueue(e)
	case stored.Kind == dispatch.Delivered:
		w.deliver(e)
	default:
		w.store(e, o, stored)
	}
	for _, r := range w.TakeRecalls() {
		w.recall(r)
	}
}

func (w *simulation) deliver(e Event) {
	w.delivered++
	waiting := w.behind[e.Aggregate]
	if len(waiting) == 0 {
		delete(w.behind, e.Aggregate)
		return
	}
	w.behind[e.Aggregate] = waiting[1:]
	w.enqueue(waiting[0])
}

func (w *simulation) store(e Event, o dispatch.Outcome, stored *dispatch.Outcome) {
	if stored.Delay < o.Pause {
		w.t.Fatalf("%+v is retried after %s, want at least its pause", o, stored.Delay)
	}
	e.Retry = true
	if !stored.Free {
		if w.now < w.notBefore[e.ID] {
			w.t.Fatalf("an attempt of %+v counts at %s, want none before %s (invariant 2)", e, w.now, w.notBefore[e.ID])
		}
		w.notBefore[e.ID] = w.now + stored.Delay
		e.Failures++
		w.counted++
	}
	w.stored = w.insert(w.stored, timedEvent{Event: e, at: w.now + stored.Delay, outcome: o})
}

func (w *simulation) recall(r Recall) {
	i := slices.IndexFunc(w.stored, func(s *timedEvent) bool { return r == Recall{s.ID, s.Failures} })
	if i < 0 {
		return
	}
	s := w.stored[i]
	if !s.outcome.Unavailable && w.notBefore[s.ID] == s.at && w.history.events[s.ID].notBefore != noon.Add(s.at) {
		w.t.Fatalf("%+v is recalled, want it to wait: the event caused the failure", s)
	}
	w.stored = slices.Delete(w.stored, i, i+1)
	w.enqueue(s.Event)
}

// insert adds t to a sorted list, after the entries of the same time.
func (w *simulation) insert(list []*timedEvent, t timedEvent) []*timedEvent {
	if len(w.spare) == 0 {
		w.spare = append(w.spare, new(timedEvent))
	}
	entry := w.spare[len(w.spare)-1]
	w.spare = w.spare[:len(w.spare)-1]
	*entry = t
	i := sort.Search(len(list), func(i int) bool { return list[i].at > t.at })
	return slices.Insert(list, i, entry)
}
