package flow

import (
	"math/rand/v2"
	"slices"
	"testing"
	"time"

	"pgregory.net/rapid"

	"github.com/outbox/outbox/dispatch"
)

// The package's invariants hold for any sequence of responses, and all events are delivered once
// the receiver works again.
func TestAnyReceiver(t *testing.T) {
	t.Parallel()
	answers := rapid.SampledFrom([]dispatch.Outcome{ok, bad, blocked, notFound, badGateway, unreachable, overloaded, tooMany(0), tooMany(3 * time.Second)})
	rapid.Check(t, func(t *rapid.T) {
		w := newSimulation(t)
		limit := rapid.SampledFrom([]float64{0, 0.5, 20}).Draw(t, "rate")
		w.Control = New(limit)
		w.slots = rapid.IntRange(1, 64).Draw(t, "slots")
		last := -time.Hour
		for range rapid.IntRange(1, 20).Draw(t, "phases") {
			list := rapid.SliceOfN(answers, 1, 3).Draw(t, "answers")
			w.respond = func(e Event) dispatch.Outcome {
				if limit > 0 && (w.now-last).Seconds() < 0.999/limit {
					t.Fatalf("calls start at %s and %s, want at most %g a second (invariant 1)", last, w.now, limit)
				}
				last = w.now
				return list[int(e.ID)%len(list)]
			}
			w.latency = time.Duration(rapid.IntRange(1, 2000).Draw(t, "latency")) * time.Millisecond
			w.publish(rapid.IntRange(0, 50).Draw(t, "events"), rapid.SampledFrom([]string{"A", "B", "C"}).Draw(t, "type"))
			w.run(time.Duration(rapid.IntRange(1, 200).Draw(t, "time")) * 100 * time.Millisecond)
		}
		w.respond = func(Event) dispatch.Outcome { return ok }
		w.run(3 * time.Hour)
		if w.delivered != int(w.lastID) {
			t.Fatalf("%d delivered, want all %d: the receiver works again; status %+v", w.delivered, w.lastID, w.Status())
		}
		if !w.Status().UnavailableSince.IsZero() {
			t.Fatalf("status = %+v, want an available receiver: it has accepted all events", w.Status())
		}
	})
}

func TestOutageUsesNoAttempts(t *testing.T) {
	t.Parallel()
	for answer, most := range map[dispatch.Outcome]int{unreachable: 140, badGateway: 140, overloaded: 140, notFound: 570} {
		w := newSimulation(t)
		for range 5 {
			w.requests = 0
			w.respond = func(Event) dispatch.Outcome { return answer }
			w.publish(250, "A")
			w.publish(250, "B")
			w.run(time.Minute)
			if w.requests > most {
				t.Fatalf("%+v: got %d requests in a minute of outage, want at most %d", answer, w.requests, most)
			}
			if w.Status().UnavailableSince.IsZero() {
				t.Fatalf("%+v: status = %+v, want an unavailable receiver", answer, w.Status())
			}
			w.respond = func(Event) dispatch.Outcome { return ok }
			w.run(2 * time.Second)
			if w.delivered != int(w.lastID) {
				t.Fatalf("%+v: %d delivered 2 s after the outage, want all %d", answer, w.delivered, w.lastID)
			}
			if w.counted > 0 {
				t.Fatalf("%+v: the outage used %d attempts, want 0", answer, w.counted)
			}
		}
	}
}

func TestGoodEventsPassBadOnes(t *testing.T) {
	t.Parallel()
	for _, answer := range []dispatch.Outcome{bad, blocked, notFound, badGateway, overloaded, tooMany(0)} {
		for _, eventType := range []string{"A", "B"} {
			w := newSimulation(t)
			w.respond = func(e Event) dispatch.Outcome {
				if e.ID <= 500 {
					return answer
				}
				return ok
			}
			w.publish(500, "A")
			for i := range 50 {
				w.publish(1, eventType)
				w.run(3 * time.Second)
				if w.delivered != i+1 {
					t.Fatalf("%+v: event %d of type %s has not arrived", answer, i, eventType)
				}
			}
			if !answer.Free && w.counted != 500 {
				t.Errorf("%+v, type %s: got %d attempts, want one for each of 500 bad events", answer, eventType, w.counted)
			}
			if !answer.Free && !w.Unrestricted() {
				t.Errorf("%+v, type %s: calls are restricted (%+v), want full speed", answer, eventType, w.Status())
			}
		}
	}
}

func TestFailuresOfTwoAggregatesAreNoOutage(t *testing.T) {
	t.Parallel()
	w := newSimulation(t)
	w.respond = func(Event) dispatch.Outcome { return badGateway }
	w.publish(2, "A")
	w.run(20 * time.Hour)
	if w.counted != 40 {
		t.Errorf("got %d attempts, want 40: one an hour for each event", w.counted)
	}
	if !w.Unrestricted() {
		t.Errorf("calls are restricted (%+v), want a closed breaker", w.Status())
	}
}

// Events arrive one at a time, so the first of them use up an attempt before the outage is
// detected. Repeated outages must not advance a bad event along its retry schedule.
func TestFlappingKeepsTheLadder(t *testing.T) {
	t.Parallel()
	w := newSimulation(t)
	for range 10 {
		w.respond = func(Event) dispatch.Outcome { return badGateway }
		for range ambiguousStreak {
			w.publish(1, "A")
			w.run(time.Second)
		}
		w.respond = func(e Event) dispatch.Outcome {
			if e.ID == 1 {
				return bad
			}
			return ok
		}
		w.run(3 * time.Second)
		if w.delivered != int(w.lastID)-1 {
			t.Fatalf("%d of %d delivered, want all but the bad event", w.delivered, w.lastID)
		}
		if w.stored[0].Failures != 1 {
			t.Fatalf("the bad event has used %d attempts, want 1: its retry delay has not elapsed", w.stored[0].Failures)
		}
		if w.stored[0].at != w.notBefore[1] {
			t.Fatalf("the bad event is due at %s, want its original time, %s", w.stored[0].at, w.notBefore[1])
		}
	}
}

func TestParkedEventGetsNoErrorOfAnother(t *testing.T) {
	t.Parallel()
	w := newSimulation(t)
	refusal := badGateway
	refusal.Error = "no mail to ann@shop.test"
	w.respond = func(Event) dispatch.Outcome { return refusal }
	w.publish(20, "Paid")
	w.run(time.Second)
	if o := w.Park(Event{ID: 21, Kind: Kind{Type: "Paid"}}, noon); o == nil || o.Error != parkedError {
		t.Errorf("parked as %+v, want the error %q: the real one can quote another aggregate", o, parkedError)
	}
}

// A receiver responds with 503 for a few seconds while it is redeployed. The backlog must be
// delivered soon afterwards.
func TestRecoversFromShortOutages(t *testing.T) {
	t.Parallel()
	for _, slots := range []int{1, 64} {
		for seconds := range time.Duration(10) {
			w := newSimulation(t)
			w.slots = slots
			w.respond = func(Event) dispatch.Outcome { return overloaded }
			w.publish(200, "A")
			w.run(seconds * time.Second)
			w.respond = func(Event) dispatch.Outcome { return ok }
			w.run(4 * time.Second)
			if w.delivered != 200 {
				t.Errorf("%d slots, an outage of %d s: %d delivered 4 s later, want all 200", slots, seconds, w.delivered)
			}
		}
	}
}

// The events of a batch share a call, and can end differently. Whatever their outcomes, a call may
// start when the longest pause and the lowest pace have passed.
func TestAnyBatches(t *testing.T) {
	t.Parallel()
	answers := []dispatch.Outcome{ok, overloaded, tooMany(0), tooMany(time.Second), pausing503.Outcome, badGateway}
	for seed := range uint64(200) {
		random := rand.New(rand.NewPCG(seed, 0))
		var c Control
		var running []Call
		var likely []dispatch.Outcome
		now := noon
		for step := range 3000 {
			if step%200 == 0 {
				usual := answers[random.IntN(len(answers))]
				likely = append(slices.Repeat([]dispatch.Outcome{usual}, random.IntN(8)), ok)
			}
			now = now.Add(time.Duration(random.IntN(20)) * time.Millisecond)
			permit, later := c.Permit(now)
			switch {
			case permit != None && len(running) < 16:
				call := c.Start(permit, now)
				running = append(running, call, call)
			case len(running) > 0:
				i := random.IntN(len(running))
				c.Ended(running[i], Event{ID: int64(step + random.IntN(50))}, &likely[random.IntN(len(likely))], now)
				running = slices.Delete(running, i, i+1)
			case later.Sub(now) > 2*time.Second:
				t.Fatalf("seed %d: no call may start for %s", seed, later.Sub(now))
			}
		}
	}
}

// The 503s of an outage look like a rate limit at first. Operators must hear only of the outage.
func TestOutageIsNotReportedAsALimit(t *testing.T) {
	t.Parallel()
	for _, slots := range []int{1, 8, 64} {
		for _, events := range []int{1, 5, 500} {
			w := newSimulation(t)
			w.slots = slots
			w.limit(func(now time.Duration) bool { return now > time.Minute }, overloaded)
			w.publish(events, "A")
			w.runUntil(2*time.Minute, func() bool { return w.Status().Rate > 0 })
			s := w.Status()
			if s.Rate > 0 {
				t.Errorf("%d slots, %d events: a limit of %g is reported after %s, want none", slots, events, s.Rate, w.now)
			}
			if s.Recoveries != 1 {
				t.Errorf("%d slots, %d events: got %d recoveries, want 1", slots, events, s.Recoveries)
			}
		}
	}
}

// Behind a bad backend, an event can get several 503s by chance. The later events of its aggregate
// wait, so its backoff must not jump to that of a throttled tenant.
func TestBackoffAfter503sStartsLow(t *testing.T) {
	t.Parallel()
	var c Control
	c.Ended(c.Start(Any, noon), Event{ID: 1}, &overloaded, noon)
	for most := minBackoff; most < maxWait; most *= 2 {
		c.Ended(c.Start(Any, noon), Event{ID: 2}, &ok, noon)
		stored := c.Ended(c.Start(Any, noon), Event{ID: 1}, &overloaded, noon)
		if stored.Delay > most {
			t.Fatalf("the delay is %s, want at most %s", stored.Delay, most)
		}
	}
}
