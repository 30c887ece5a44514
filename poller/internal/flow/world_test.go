package flow

import (
	"slices"
	"time"

	"pgregory.net/rapid"

	"github.com/outbox/outbox/dispatch"
)

// The outcomes that the dispatcher makes of a receiver's answers.
var (
	ok        = dispatch.Outcome{Kind: dispatch.Delivered}
	bad       = dispatch.Outcome{Kind: dispatch.Retry, Delay: time.Hour}
	blocked   = dispatch.Outcome{Kind: dispatch.Retry, Delay: 5 * time.Second, Free: true, Scope: dispatch.ScopeDestination}
	notFound  = dispatch.Outcome{Kind: dispatch.Retry, Delay: time.Hour, Scope: dispatch.ScopeDestination, Unavailable: true}
	noGateway = dispatch.Outcome{Kind: dispatch.Retry, Delay: time.Hour, Scope: dispatch.ScopeReceiver, Unavailable: true}
	nobody    = dispatch.Outcome{Kind: dispatch.Retry, Delay: time.Second, Free: true, Scope: dispatch.ScopeReceiver, Unavailable: true, Surely: true}
)

func tooMany(pause time.Duration) dispatch.Outcome {
	return dispatch.Outcome{Kind: dispatch.Retry, Delay: max(pause, time.Second), Free: true, Scope: dispatch.ScopeRate, Pause: pause}
}

var noon = time.Date(2026, 1, 1, 12, 0, 0, 0, time.UTC)

// world is a queue and a receiver around a [Control], in simulated time. It checks the invariants
// of the package at each call.
type world struct {
	Control
	t       rapid.TB
	slots   int
	latency time.Duration
	answer  func(Event) dispatch.Outcome

	now, pausedUntil time.Duration
	ready            []Event
	running, stored  []timed // by their times
	ids              int64
	requests         int
	counted          int                     // attempts
	ladder           map[int64]time.Duration // when the next attempt of an event may count
	delivered        map[int64]time.Duration
}

// timed is a call with its end, or a recorded retry with the time at which it is due.
type timed struct {
	Event
	at      time.Duration
	call    Call
	outcome dispatch.Outcome
}

func newWorld(t rapid.TB) *world {
	return &world{t: t, ladder: make(map[int64]time.Duration), slots: 64, latency: 5 * time.Millisecond, delivered: make(map[int64]time.Duration)}
}

func (w *world) publish(n int, eventType string) {
	for range n {
		w.ids++
		w.ready = append(w.ready, Event{ID: w.ids, Aggregate: [16]byte{byte(w.ids)}, Kind: Kind{Type: eventType}})
	}
}

// run goes on for a time, or until all is delivered.
func (w *world) run(d time.Duration) {
	for end := w.now + d; w.now < end; {
		for ; len(w.running) > 0 && w.running[0].at <= w.now; w.running = w.running[1:] {
			w.end(w.running[0])
		}
		for ; len(w.stored) > 0 && w.stored[0].at <= w.now; w.stored = w.stored[1:] {
			w.ready = append(w.ready, w.stored[0].Event)
		}
		if len(w.delivered) == int(w.ids) {
			return
		}
		next := end
		if later := w.start(); !later.IsZero() {
			next = min(next, later.Sub(noon))
		} else if len(w.ready) > 0 && len(w.running) == 0 {
			w.t.Fatalf("events wait, and nothing will start them")
		}
		for _, list := range [][]timed{w.running, w.stored} {
			if len(list) > 0 {
				next = min(next, list[0].at)
			}
		}
		w.now = next
	}
}

func (w *world) start() (later time.Time) {
	for len(w.ready) > 0 && len(w.running) < w.slots {
		p, later := w.Permit(noon.Add(w.now))
		i := -1
		switch p {
		case Any:
			i = 0
		case Probe:
			i = w.Pick(slices.All(w.ready))
		case Untried:
			i = slices.IndexFunc(w.ready, func(e Event) bool { return !e.Retry })
		}
		if i < 0 {
			return later
		}
		if w.now < w.pausedUntil {
			w.t.Fatalf("a call at %s, in a pause until %s", w.now, w.pausedUntil)
		}
		e := w.ready[i]
		copy(w.ready[1:], w.ready[:i])
		w.ready = w.ready[1:]
		w.requests++
		w.running = insert(w.running, timed{e, w.now + w.latency, w.Start(p, noon.Add(w.now)), w.answer(e)})
	}
	return later
}

func (w *world) end(c timed) {
	e, o, wasAway := c.Event, c.outcome, w.outage.away
	w.pausedUntil = max(w.pausedUntil, w.now+o.Pause)
	e.Others = len(w.ready) + len(w.running) - 1
	record := w.Ended(c.call, e, &c.outcome, noon.Add(w.now))
	early := o == bad && w.now < w.ladder[e.ID]
	excusable := early || o.Unavailable || o.Scope == dispatch.ScopeRate
	if free := record == nil || record.Free; (!excusable || !free) && (record == nil || *record != o) || wasAway && excusable && !free {
		w.t.Fatalf("%+v is recorded as %+v; away: %t", o, record, wasAway)
	}
	switch {
	case record == nil:
		w.ready = append(w.ready, e)
	case record.Kind == dispatch.Delivered:
		w.delivered[e.ID] = w.now
	default:
		if e.Retry = true; !record.Free {
			if w.now < w.ladder[e.ID] {
				w.t.Fatalf("an attempt of %+v counts at %s, before %s", e, w.now, w.ladder[e.ID])
			}
			w.ladder[e.ID] = w.now + record.Delay
			e.Failures++
			w.counted++
		}
		w.stored = insert(w.stored, timed{Event: e, at: w.now + record.Delay, outcome: o})
	}
	for _, r := range w.Recalls() {
		if i := slices.IndexFunc(w.stored, func(s timed) bool { return r == Recall{s.ID, s.Failures} }); i >= 0 {
			s := w.stored[i]
			if !s.outcome.Unavailable {
				w.t.Fatalf("the event's own failure is recalled: %+v", s)
			}
			w.stored, w.ready = slices.Delete(w.stored, i, i+1), append(w.ready, s.Event)
		}
	}
}

func insert(list []timed, t timed) []timed {
	i := len(list)
	for i > 0 && list[i-1].at > t.at {
		i--
	}
	return slices.Insert(list, i, t)
}
