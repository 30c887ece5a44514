package flow

import (
	"testing"
	"time"

	"golang.org/x/time/rate"
	"pgregory.net/rapid"

	"github.com/outbox/outbox/dispatch"
)

// Whatever a receiver has done, the invariants hold, and everything arrives once it works.
func TestAnyReceiver(t *testing.T) {
	t.Parallel()
	answers := rapid.SampledFrom([]dispatch.Outcome{ok, bad, blocked, notFound, noGateway, nobody, tooMany(0), tooMany(3 * time.Second)})
	rapid.Check(t, func(t *rapid.T) {
		w, limit := newWorld(t), rapid.SampledFrom([]float64{0, 0.5, 20}).Draw(t, "rate")
		w.Control, w.slots = New(limit), rapid.IntRange(1, 64).Draw(t, "slots")
		last := -time.Hour
		for range rapid.IntRange(1, 20).Draw(t, "phases") {
			list := rapid.SliceOfN(answers, 1, 3).Draw(t, "answers")
			w.answer = func(e Event) dispatch.Outcome {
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
		w.answer = func(Event) dispatch.Outcome { return ok }
		if w.run(3 * time.Hour); len(w.delivered) != int(w.ids) || !w.Status().AwaySince.IsZero() {
			t.Fatalf("%d of %d delivered, %+v", len(w.delivered), w.ids, w.Status())
		}
	})
}

// limiters returns the usual ways to take n calls a second.
func limiters(n int) map[string]func(now time.Duration) bool {
	bucket := func(size int) func(time.Duration) bool {
		l := rate.NewLimiter(rate.Limit(n), size)
		return func(now time.Duration) bool { return l.AllowN(noon.Add(now), 1) }
	}
	windows := make(map[time.Duration]int)
	var taken []time.Duration
	return map[string]func(time.Duration) bool{
		"bucket": bucket(n), "small bucket": bucket(1 + n/10), "least bucket": bucket(burst(2 * float64(n))),
		"fixed window": func(now time.Duration) bool { windows[now/time.Second]++; return windows[now/time.Second] <= n },
		"sliding window": func(now time.Duration) bool {
			if len(taken) >= n && now-taken[len(taken)-n] < time.Second {
				return false
			}
			taken = append(taken, now)
			return true
		},
	}
}

func TestFindsTheReceiversRate(t *testing.T) {
	t.Parallel()
	for perSecond, events := range map[int]int{2: 600, 50: 1000, 500: 10000} {
		for _, pause := range []time.Duration{0, time.Second} {
			for latency, slots := range map[time.Duration]int{time.Millisecond: 1, 5 * time.Millisecond: 64, 100 * time.Millisecond: 64} {
				for name, takes := range limiters(perSecond) {
					w := newWorld(t)
					w.latency, w.slots = latency, slots
					w.answer = func(Event) dispatch.Outcome {
						if takes(w.now) {
							return ok
						}
						return tooMany(pause)
					}
					w.publish(events, "A")
					w.run(time.Hour)
					requests, took := float64(w.requests)/float64(events), w.now.Seconds()*float64(perSecond)/float64(events)
					report := t.Logf
					if requests > 1.3 || took > 1.5 || w.counted > 0 {
						report = t.Errorf
					}
					report("%d/s, %s, pause %s, latency %s: %.2f requests per event, %.2f × the least time, %d attempts", perSecond, name, pause, latency, requests, took, w.counted)
				}
			}
		}
	}
}

func TestThrottlingEnds(t *testing.T) {
	t.Parallel()
	for _, pause := range []time.Duration{0, time.Second, 2 * time.Minute} {
		w := newWorld(t)
		w.answer = func(Event) dispatch.Outcome { return tooMany(pause) }
		w.publish(5000, "A")
		if w.run(2 * time.Minute); w.Status().AwaySince.IsZero() || w.requests > 200 {
			t.Errorf("pause %s: %d requests, %+v", pause, w.requests, w.Status())
		}
		w.answer = func(Event) dispatch.Outcome { return ok }
		if w.run(15 * time.Second); len(w.delivered) < 4990 {
			t.Errorf("pause %s: %d delivered", pause, len(w.delivered))
		}
		w.now += calm
		w.publish(1, "A")
		if w.run(time.Second); !w.Open() {
			t.Errorf("pause %s: %+v", pause, w.Status())
		}
	}
}

func TestOutageUsesNoAttempts(t *testing.T) {
	t.Parallel()
	for answer, most := range map[dispatch.Outcome]int{nobody: 140, noGateway: 140, notFound: 570} {
		w := newWorld(t)
		for range 5 {
			w.requests, w.answer = 0, func(Event) dispatch.Outcome { return answer }
			w.publish(250, "A")
			w.publish(250, "B")
			if w.run(time.Minute); w.requests > most || w.Status().AwaySince.IsZero() {
				t.Fatalf("%+v: %d requests, %+v", answer, w.requests, w.Status())
			}
			w.answer = func(Event) dispatch.Outcome { return ok }
			if w.run(2 * time.Second); len(w.delivered) != int(w.ids) || w.counted > 0 {
				t.Fatalf("%+v: %d of %d delivered, %d attempts", answer, len(w.delivered), w.ids, w.counted)
			}
		}
	}
}

func TestGoodEventsPassBadOnes(t *testing.T) {
	t.Parallel()
	for _, answer := range []dispatch.Outcome{bad, blocked, notFound, noGateway} {
		for _, eventType := range []string{"A", "B"} {
			w := newWorld(t)
			w.answer = func(e Event) dispatch.Outcome {
				if e.ID <= 500 {
					return answer
				}
				return ok
			}
			w.publish(500, "A")
			for i := range 50 {
				w.publish(1, eventType)
				if w.run(3 * time.Second); len(w.delivered) != i+1 {
					t.Fatalf("%+v: event %d of type %s has not arrived", answer, i, eventType)
				}
			}
			if !w.Open() || !answer.Free && w.counted != 500 {
				t.Errorf("%+v, type %s: %d attempts of 500 bad events, %+v", answer, eventType, w.counted, w.Status())
			}
		}
	}
}

func TestFailuresOfTwoAggregatesAreNoOutage(t *testing.T) {
	t.Parallel()
	w := newWorld(t)
	w.answer = func(Event) dispatch.Outcome { return noGateway }
	w.publish(2, "A")
	if w.run(20 * time.Hour); !w.Open() || w.counted != 40 {
		t.Errorf("%d attempts, %+v", w.counted, w.Status())
	}
}

// Events come singly, so the first failures count before the outage is known.
func TestFlappingKeepsTheLadder(t *testing.T) {
	t.Parallel()
	w := newWorld(t)
	for range 10 {
		w.answer = func(Event) dispatch.Outcome { return noGateway }
		for range awayFailures {
			w.publish(1, "A")
			w.run(time.Second)
		}
		w.answer = func(e Event) dispatch.Outcome {
			if e.ID == 1 {
				return bad
			}
			return ok
		}
		if w.run(3 * time.Second); len(w.delivered) != int(w.ids)-1 || w.stored[0].Failures != 1 || w.stored[0].at != w.ladder[1] {
			t.Fatalf("%d of %d delivered; %+v", len(w.delivered), w.ids, w.stored)
		}
	}
}

func TestParkedEventGetsNoErrorOfAnother(t *testing.T) {
	t.Parallel()
	w, refusal := newWorld(t), noGateway
	refusal.Error = "no mail to ann@shop.test"
	w.answer = func(Event) dispatch.Outcome { return refusal }
	w.publish(20, "Paid")
	w.run(time.Second)
	if o := w.Park(Event{ID: 21, Kind: Kind{Type: "Paid"}}, noon); o == nil || o.Error != parked {
		t.Errorf("%+v", o)
	}
}
