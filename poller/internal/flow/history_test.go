package flow

import (
	"fmt"
	"slices"
	"testing"
)

// A suspect's failure is no sign of an outage, so it does not complete a streak.
func TestSuspects(t *testing.T) {
	t.Parallel()
	e := ofType("A", event(1))
	sameType := ofType("A", event(2))
	// flap lets e fail before an outage, which ends with the success of another event.
	flap := func(d *driver, succeeds Event) {
		d.call(e, badGateway)
		d.calls(certainStreak, unreachable)
		d.call(succeeds, ok)
	}
	for _, tt := range []struct {
		name    string
		suspect bool
		before  func(d *driver)
	}{
		{"another event has succeeded since it failed", true, func(d *driver) {
			d.call(e, badGateway)
			d.call(sameType, ok)
		}},
		{"it remains a suspect without further successes", true, func(d *driver) {
			d.call(e, badGateway)
			d.call(sameType, ok)
			d.call(e, badGateway)
		}},
		{"two outages have ended, but without a success", false, func(d *driver) {
			for range 2 {
				d.call(e, badGateway)
				d.calls(certainStreak, unreachable)
				d.calls(1, bad)
				example(t, "the 503s of an event that others overtake show no outage", func(d *driver) {
					d.call(event(1), overloaded)
					d.calls(1, ok)
					repeat(ambiguousStreak, func() { d.call(event(1), overloaded) })
					d.wantPermit("after the streak", Any, 0)
				})
			}
		}},
		{"only an event of the same batch has succeeded", false, func(d *driver) {
			batch := d.start()
			d.end(batch, e, badGateway)
			d.endAll(ok, batch)
		}},
		{"it has been delivered since it failed", false, func(d *driver) {
			d.call(e, badGateway)
			d.call(e, ok)
		}},
		{"its type has only failed while another succeeded", true, func(d *driver) {
			d.call(sameType, badGateway)
			d.calls(1, ok)
		}},
		{"its type has succeeded again", false, func(d *driver) {
			d.call(sameType, badGateway)
			d.call(sameType, ok)
		}},
		{"it fails after one recovery", false, func(d *driver) { flap(d, sameType) }},
		{"it fails after two recoveries", true, func(d *driver) { repeat(2, func() { flap(d, sameType) }) }},
		{"both outages were real, since retries succeeded after them", false, func(d *driver) {
			repeat(2, func() { flap(d, asRetry(sameType)) })
		}},
		{"both outages were real, since events that had failed succeeded after them", false, func(d *driver) {
			for range 2 {
				d.call(sameType, badGateway)
				flap(d, sameType)
			}
		}},
	} {
		example(t, tt.name, func(d *driver) {
			tt.before(d)
			d.calls(ambiguousStreak-1, badGateway)
			d.call(e, badGateway)
			check(d, "the event is a suspect, so the breaker stays closed", d.Unrestricted(), tt.suspect)
		})
	}
	example(t, "a suspect that finds no connection does show an outage", func(d *driver) {
		d.call(e, badGateway)
		d.calls(1, ok)
		repeat(certainStreak, func() { d.call(e, unreachable) })
		d.wantNextPermit("after the streak", Probe)
	})
	example(t, "the 503s of a type that always fails show no outage", func(d *driver) {
		d.call(e, overloaded)
		d.calls(1, ok)
		repeat(ambiguousStreak, func() { d.call(ofType("A", d.newEvent()), overloaded) })
		d.wantPermit("after the streak", Any, 0)
	})
}

// A new event's second failure counts only if the history still has its first one.
func TestHistoryIsBounded(t *testing.T) {
	t.Parallel()
	for events, want := range map[int64]bool{maxTracked: false, maxTracked + 1: true} {
		d := newDriver(t)
		isFree := func(id int64) bool {
			d.call(event(-1), ok)
			return d.call(event(id), badGateway).Free
		}
		for id := range events {
			isFree(id)
		}
		forgotten := false
		for id := range events {
			forgotten = forgotten || isFree(id)
		}
		check(d, fmt.Sprintf("one of %d failures is forgotten", events), forgotten, want)
	}
}

// pick returns the event that the next probe would use.
func (d *driver) pick(waiting ...Event) Event { return waiting[d.Pick(slices.All(waiting))] }

func TestPick(t *testing.T) {
	t.Parallel()
	example(t, "there may be no candidate", func(d *driver) {
		check(d, "the index", d.Pick(slices.All([]Event{})), -1)
	})
	example(t, "probes rotate through the event types", func(d *driver) {
		waiting := []Event{ofType("A", event(1)), ofType("B", event(2)), ofType("C", event(3))}
		for _, e := range waiting {
			d.call(e, badGateway)
		}
		d.calls(ambiguousStreak, badGateway)
		order := ""
		for range 6 {
			e := d.pick(waiting...)
			d.call(e, badGateway)
			order += e.Kind.Type
		}
		check(d, "the types of the probes", order, "ABCABC")
	})
	example(t, "probes alternate between new arrivals, random events and retries", func(d *driver) {
		d.calls(ambiguousStreak, badGateway)
		waiting := []Event{asRetry(event(1))}
		repeat(50, func() { waiting = append(waiting, d.newEvent()) })
		older := make(map[int64]bool)
		for probe := range 40 {
			if probe%2 == 0 {
				waiting = append(waiting, d.newEvent())
			}
			e := d.pick(waiting...)
			d.call(e, badGateway)
			check(d, fmt.Sprintf("probe %d is a retry", probe), e.Retry, probe%4 == 3)
			if probe%2 == 0 {
				check(d, fmt.Sprintf("the event of probe %d", probe), e.ID, d.lastID)
			} else if e.ID < d.lastID {
				older[e.ID] = true
			}
		}
		if len(older) < 5 {
			d.t.Errorf("the other probes used the events %v, want at least five: any fixed one could be bad", older)
		}
	})
}
