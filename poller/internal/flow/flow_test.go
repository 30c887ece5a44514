package flow

import (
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
					t.Fatalf("calls at %s and %s", last, w.now)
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
		if len(w.delivered) != int(w.lastID) || !w.Status().UnavailableSince.IsZero() {
			t.Fatalf("%d of %d delivered, %+v", len(w.delivered), w.lastID, w.Status())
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
			if w.requests > most || w.Status().UnavailableSince.IsZero() {
				t.Fatalf("%+v: %d requests, %+v", answer, w.requests, w.Status())
			}
			w.respond = func(Event) dispatch.Outcome { return ok }
			w.run(2 * time.Second)
			if len(w.delivered) != int(w.lastID) || w.counted > 0 {
				t.Fatalf("%+v: %d of %d delivered, %d attempts", answer, len(w.delivered), w.lastID, w.counted)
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
				if len(w.delivered) != i+1 {
					t.Fatalf("%+v: event %d of type %s has not arrived", answer, i, eventType)
				}
			}
			if !answer.Free && (!w.Unrestricted() || w.counted != 500) {
				t.Errorf("%+v, type %s: %d attempts of 500 bad events, %+v", answer, eventType, w.counted, w.Status())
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
	if !w.Unrestricted() || w.counted != 40 {
		t.Errorf("%d attempts, %+v", w.counted, w.Status())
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
		if len(w.delivered) != int(w.lastID)-1 || w.stored[0].Failures != 1 || w.stored[0].at != w.notBefore[1] {
			t.Fatalf("%d of %d delivered; %+v", len(w.delivered), w.lastID, w.stored)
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
		t.Errorf("%+v", o)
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
			if len(w.delivered) != 200 {
				t.Errorf("%d slots, after %d s: %d delivered", slots, seconds, len(w.delivered))
			}
		}
	}
}
