package flow

import (
	"math/rand/v2"
	"testing"
	"time"

	"pgregory.net/rapid"

	"github.com/outbox/outbox/dispatch"
)

// eventClass determines how a working receiver responds to an event. The rule numbers refer to the
// package comment.
type eventClass int

const (
	healthy   eventClass = iota
	invalid              // rule 1
	postponed            // rule 2
	throttled            // rule 3: its tenant is over a limit
	missing              // rule 5: 404
	crashing             // rule 5: 502
)

// scenario simulates a receiver that combines throttled tenants, a shared rate limit, outages and
// bad events.
type scenario struct {
	*simulation
	random  *rand.Rand
	classes map[int64]eventClass

	tenantRefusal, sharedRefusal dispatch.Outcome
	accepts                      limiter           // shared rate limit, or nil
	outage                       *dispatch.Outcome // response during an outage, or nil

	// The rules are checked against these fields, which a user could derive from the log.
	everFailed   map[int64]bool
	failedBefore map[int64]bool    // events that have failed since the latest outage
	failing      map[[16]byte]bool // aggregates in the current streak of failures
	wasOpen      bool              // breaker state before the latest outcome
	attempts     map[int64]int
}

func newScenario(t *rapid.T) *scenario {
	refusal := rapid.SampledFrom([]dispatch.Outcome{tooMany(0), tooMany(time.Second), tooMany(5 * time.Second), overloaded})
	s := &scenario{
		simulation:    newSimulation(t),
		random:        rand.New(rand.NewPCG(rapid.Uint64().Draw(t, "seed"), 0)),
		classes:       make(map[int64]eventClass),
		tenantRefusal: refusal.Draw(t, "tenant's refusal"),
		sharedRefusal: refusal.Draw(t, "shared refusal"),
		failedBefore:  make(map[int64]bool),
		everFailed:    make(map[int64]bool),
		failing:       make(map[[16]byte]bool),
		attempts:      make(map[int64]int),
	}
	s.slots = rapid.SampledFrom([]int{1, 8, 64}).Draw(t, "slots")
	s.latency = time.Duration(rapid.IntRange(1, 50).Draw(t, "latency")) * time.Millisecond
	s.delay = func() time.Duration { return time.Duration(s.random.Int64N(int64(s.latency))) }
	perSecond := rapid.SampledFrom([]int{0, 0, 20, 200}).Draw(t, "limit")
	if perSecond > 0 {
		name := rapid.SampledFrom([]string{"bucket", "small bucket", "fixed window", "sliding window"}).Draw(t, "limiter")
		s.accepts = limiters(perSecond)[name]
	}
	s.respond = s.receive
	s.ended = s.checkRules
	return s
}

func (s *scenario) receive(e Event) dispatch.Outcome {
	if s.outage != nil {
		return *s.outage
	}
	if s.accepts != nil && !s.accepts(s.now) {
		return s.sharedRefusal
	}
	answers := [...]dispatch.Outcome{
		healthy: ok, invalid: bad, postponed: blocked, throttled: s.tenantRefusal, missing: notFound, crashing: badGateway,
	}
	return answers[s.classes[e.ID]]
}

// publishMixed publishes n events, of which the fraction share is unhealthy. Each unhealthy event
// gets its own aggregate.
func (s *scenario) publishMixed(n int, share float64) {
	for range n {
		eventType := []string{"A", "B", "C"}[s.random.IntN(3)]
		if s.random.Float64() >= share {
			s.publishFor(s.random.Int64N(100), eventType)
			continue
		}
		s.publish(1, eventType)
		s.classes[s.lastID] = invalid + eventClass(s.random.IntN(int(crashing)))
	}
}

// checkRules compares the stored outcome of each call with the five rules.
func (s *scenario) checkRules(e Event, o dispatch.Outcome, stored *dispatch.Outcome) {
	counts := stored != nil && stored.Kind != dispatch.Delivered && !stored.Free
	early := s.now < s.notBefore[e.ID] // the retry's backoff was cancelled after an outage
	inOutage := s.wasOpen || s.breaker.open
	if s.wasOpen && !s.breaker.open {
		clear(s.failedBefore)
	}
	s.wasOpen = s.breaker.open
	if o.Unavailable {
		s.failing[e.Aggregate] = true
	} else {
		clear(s.failing)
	}
	var must, mustNot bool
	switch {
	case o.Kind == dispatch.Delivered:
		return
	case o == bad:
		must = !early
		mustNot = early
	case o.Free: // rules 2, 3 and 4
		mustNot = true
	default:
		// With three failing aggregates the receiver counts as down. Suspects (events that keep
		// failing while others succeed) do not count towards the three.
		must = s.failedBefore[e.ID] && len(s.failing) < downAggregates && !inOutage && !early && stored != nil
		mustNot = !s.everFailed[e.ID] && !e.Retry || inOutage || early
	}
	if must && !counts {
		s.t.Fatalf("at %s, %+v of %+v is stored as %+v, want a counted attempt (rules 1 and 5)", s.now, o, e, stored)
	}
	if mustNot && counts {
		s.t.Fatalf("at %s, %+v of %+v counts, want a free retry (rules 2 to 5; in an outage: %t, recalled: %t)",
			s.now, o, e, inOutage, early)
	}
	if o.Unavailable && !o.Free {
		s.everFailed[e.ID] = true
		s.failedBefore[e.ID] = s.failedBefore[e.ID] || stored != nil
	}
	if counts {
		s.attempts[e.ID]++
	}
}

// waiting returns the number of undelivered healthy events. It excludes aggregates that wait for a
// retry after a counted attempt.
func (s *scenario) waiting() int {
	n := int(s.lastID) - len(s.classes) - s.delivered
	for _, e := range s.stored {
		if s.classes[e.ID] == healthy && e.Failures > 0 {
			n -= 1 + len(s.behind[e.Aggregate])
		}
	}
	return n
}

// uncharged returns the number of bad events that have used no attempt.
func (s *scenario) uncharged() (n int) {
	for id, class := range s.classes {
		isBad := class == invalid || class == missing || class == crashing
		if isBad && s.attempts[id] == 0 {
			n++
		}
	}
	return n
}

// healthyAttempts returns the attempts that healthy events have used.
func (s *scenario) healthyAttempts() (n int) {
	for id, attempts := range s.attempts {
		if s.classes[id] == healthy {
			n += attempts
		}
	}
	return n
}

// The five rules hold for every call in any mix of failures. All healthy events are delivered, and
// bad events use up attempts.
func TestRules(t *testing.T) {
	t.Parallel()
	outages := rapid.SampledFrom([]*dispatch.Outcome{nil, nil, &unreachable, &overloaded, &badGateway, &notFound})
	rapid.Check(t, func(t *rapid.T) {
		s := newScenario(t)
		share := rapid.SampledFrom([]float64{0, 0.02, 0.2}).Draw(t, "share of bad events")
		unclearOutages := 0
		for range rapid.IntRange(1, 5).Draw(t, "phases") {
			s.outage = outages.Draw(t, "outage")
			if s.outage != nil && !s.outage.Free {
				unclearOutages++
			}
			s.publishMixed(rapid.IntRange(0, 200).Draw(t, "events"), share)
			s.runUntil(time.Duration(rapid.IntRange(1, 30).Draw(t, "seconds"))*time.Second, never)
		}
		if unclearOutages == 0 && s.healthyAttempts() > 0 {
			t.Fatalf("healthy events have used %d attempts, want 0: no outage was ambiguous", s.healthyAttempts())
		}

		s.outage = nil
		for range 60 {
			s.publishMixed(1, 0)
			s.runUntil(5*time.Second, never)
		}
		// A shared limit combined with a throttled tenant of many aggregates can keep the adaptive
		// rate limit at its minimum for a long time.
		for minutes := 0; minutes < 45 && s.waiting()+s.uncharged() > 0; minutes++ {
			s.publishMixed(1, 0)
			s.runUntil(time.Minute, never)
		}
		if s.waiting() > 0 {
			t.Fatalf("%d healthy events still wait, want 0: the receiver accepts them; status %+v", s.waiting(), s.Status())
		}
		if s.uncharged() > 0 {
			t.Fatalf("%d bad events have used no attempt, want 0: they would never be dead; status %+v", s.uncharged(), s.Status())
		}
	})
}

func never() bool { return false }

// Under cron, each run is a new worker that has to detect the outage again.
func TestRestartsInAnOutageUseNoAttempts(t *testing.T) {
	t.Parallel()
	for _, answer := range []dispatch.Outcome{unreachable, overloaded, badGateway, notFound} {
		for _, events := range []int{downAggregates, 9, 20, 100} {
			for _, slots := range []int{1, 64} {
				w := newSimulation(t)
				w.slots = slots
				w.respond = func(Event) dispatch.Outcome { return answer }
				w.publish(events, "A")
				for range 20 {
					w.run(3 * time.Second)
					w.restart()
				}
				w.respond = func(Event) dispatch.Outcome { return ok }
				w.run(2 * time.Second)
				if w.counted > 0 {
					t.Errorf("%+v, %d slots: the outage used %d attempts, want 0", answer, slots, w.counted)
				}
				if w.delivered != events {
					t.Errorf("%+v, %d slots: %d delivered after the outage, want %d", answer, slots, w.delivered, events)
				}
			}
		}
	}
}

// Under cron, all successes of a run can come before its failures. Bad events must still be
// identified.
func TestRestartsCountTheAttemptsOfBadEvents(t *testing.T) {
	t.Parallel()
	for _, answer := range []dispatch.Outcome{badGateway, notFound} {
		for _, badEvents := range []int{5, 100} {
			w := newSimulation(t)
			w.respond = func(e Event) dispatch.Outcome {
				if e.ID <= int64(badEvents) {
					return answer
				}
				return ok
			}
			w.publish(badEvents, "A")
			for range 16 {
				w.restart()
				w.publish(3, "A")
				w.run(2 * time.Second)
			}
			if w.counted != badEvents {
				t.Errorf("%+v: got %d attempts, want one for each of %d bad events", answer, w.counted, badEvents)
			}
		}
	}
}

// A receiver that accepts one event and crashes again does not prove that the other events are bad.
func TestCrashLoopUsesNoAttempts(t *testing.T) {
	t.Parallel()
	for _, events := range []int{20, 100} {
		w := newSimulation(t)
		up := false
		w.respond = func(Event) dispatch.Outcome {
			if up {
				up = false
				return ok
			}
			return badGateway
		}
		w.publish(events, "A")
		w.run(3 * time.Second)
		up = true
		w.run(time.Hour)
		if w.counted > 0 {
			t.Errorf("%d events: got %d attempts, want 0: the receiver is down", events, w.counted)
		}
		if w.delivered != 1 {
			t.Errorf("%d events: %d delivered, want the one between the crashes", events, w.delivered)
		}
	}
}

func TestTypeThatAlwaysFailsIsNoOutage(t *testing.T) {
	t.Parallel()
	w := newSimulation(t)
	w.respond = func(e Event) dispatch.Outcome {
		if e.Kind.Type == "Broken" {
			return badGateway
		}
		return ok
	}
	w.publish(1, "Broken")
	w.publish(1, "A")
	w.publish(99, "Broken")
	w.run(5 * time.Second)
	if w.counted != 100 {
		t.Errorf("got %d attempts, want one for each of 100 broken events", w.counted)
	}
	if !w.Unrestricted() {
		t.Errorf("calls are restricted (%+v), want full speed: another type succeeds", w.Status())
	}
}

// Attempts must count even if there are more bad events than the history can track.
func TestForgottenFailuresCount(t *testing.T) {
	t.Parallel()
	var c Control
	fail := func(e Event) (counts bool) {
		c.Ended(c.Start(Any, noon), Event{}, &ok, noon)
		return !c.Ended(c.Start(Any, noon), e, &notFound, noon).Free
	}
	for id := range int64(maxTracked + 1) {
		if fail(Event{ID: 1 + id}) {
			t.Fatalf("the first failure of event %d counts, want it free (rule 5)", 1+id)
		}
	}
	for id := range int64(maxTracked + 1) { // The history has dropped a random one.
		counts := fail(Event{ID: 1 + id, Retry: true})
		if !counts {
			t.Fatalf("the second failure of event %d is free, want it counted: other events succeed", 1+id)
		}
	}
}
