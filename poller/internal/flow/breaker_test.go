package flow

import (
	"fmt"
	"slices"
	"testing"
	"time"

	"github.com/outbox/outbox/dispatch"
)

func TestStreakOpensTheBreaker(t *testing.T) {
	t.Parallel()
	for _, tt := range []struct {
		failure
		streak int
		then   Permit
	}{
		{noConnection, 3, None},
		{status503, 10, None},
		{status502, 10, None},
		{status404, 10, Untried},
	} {
		for name, response := range map[string]dispatch.Outcome{"a success": ok, "a 500": bad, "a 429": slowDown} {
			example(t, tt.name+" counts anew after "+name, func(d *driver) {
				d.calls(tt.streak-1, tt.Outcome)
				d.calls(1, response)
				d.calls(tt.streak-1, tt.Outcome)
				d.wantPermit("one failure short of the streak", Any, 0)
				d.calls(1, tt.Outcome)
				d.wantPermit("after the streak", tt.then, minProbeDelay)
				check(d, "an event may join a probe's batch", d.TryJoin(d.now), false)
				d.calls(1, response)
				d.wantPermit("after a response to the probe", Any, 0)
				check(d, "recoveries after a streak that was too short to report", d.status().Recoveries, 0)
			})
		}
	}
}

func TestProbeTimes(t *testing.T) {
	t.Parallel()
	example(t, "the delay doubles up to a second", func(d *driver) {
		d.calls(certainStreak, unreachable)
		for i := range 15 {
			d.wantPermit(fmt.Sprint("after probe ", i), None, min(minProbeDelay<<i, time.Second))
			d.calls(1, unreachable)
		}
	})
	for name, o := range map[string]dispatch.Outcome{
		"interrupted":   {Kind: dispatch.Untouched},
		"skipped":       {Kind: dispatch.Delivered, Passed: true},
		"undeliverable": {Kind: dispatch.Dead, Surely: true},
	} {
		example(t, "a probe that is "+name+" shows nothing, so another follows at once", func(d *driver) {
			d.calls(certainStreak, unreachable)
			probe := d.start()
			d.wantPermit("while the probe runs", None, 5*time.Second)
			check(d, "the stored outcome", d.Ended(probe, event(1), &o, d.now), &o)
			d.wantPermit("after the probe", Probe, 0)
		})
	}
}

func TestOutageIsReportedOnceItHasLasted(t *testing.T) {
	t.Parallel()
	d := newDriver(t)
	d.calls(2, unreachable)
	d.wait(100 * ms)
	opened := d.now
	d.calls(1, noConnection.withPause(time.Minute).Outcome)
	d.wait(149 * ms)
	check(d, "the status 249 ms after the first failure", d.status(), Status{})
	d.wait(ms)
	want := Status{UnavailableSince: opened, Until: opened.Add(time.Minute), Reason: "no connection"}
	check(d, "the status after 250 ms", d.status(), want)
	d.calls(1, ok)
	check(d, "the status after a success", d.status(), Status{Recoveries: 1})
}

func TestLateResults(t *testing.T) {
	t.Parallel()
	// afterOutage returns a call that started in an outage, and has outlasted it.
	afterOutage := func(d *driver) Call {
		early := d.start()
		d.calls(certainStreak, unreachable)
		late := d.start()
		d.endAll(ok, early)
		return late
	}
	example(t, "a failure from an outage that has ended is ignored", func(d *driver) {
		d.wantStored("the late failure", d.end(afterOutage(d), event(1), badGateway), "requeued")
	})
	example(t, "a late failure keeps its pause", func(d *driver) {
		o := noConnection.withPause(time.Minute).Outcome
		d.wantStored("the late failure", d.end(afterOutage(d), event(1), o), "free retry in 1m0s")
	})
	example(t, "a late 503 begins no new streak", func(d *driver) {
		d.endAll(overloaded, afterOutage(d))
		d.calls(ambiguousStreak-1, overloaded)
		d.wantPermit("one failure short of a streak", Any, 0)
	})
	for _, tt := range []struct {
		name       string
		aggregates int
		lasted     time.Duration
		want       string
	}{
		{"an outage can end before the breaker opens", 3, minOutage, "requeued"},
		{"a shorter streak was no outage", 3, minOutage - ms, "free retry in 1s"},
		{"failures of two aggregates were no outage", 2, minOutage, "free retry in 1s"},
	} {
		example(t, tt.name, func(d *driver) {
			d.calls(1, badGateway)
			d.wait(tt.lasted)
			d.calls(tt.aggregates-1, badGateway)
			running := d.startMany(2)
			d.endAll(ok, running[0])
			d.wantStored("the late failure", d.end(running[1], event(1), badGateway), tt.want)
		})
	}
	example(t, "a success from before a flood of 503s leaves the breaker open", func(d *driver) {
		running := d.startMany(maxDebt + 1)
		d.endAll(overloaded, running[:maxDebt]...)
		d.endAll(ok, running[maxDebt])
		d.wantPermit("after the late success", None, minProbeDelay)
	})
}

func TestRecalls(t *testing.T) {
	t.Parallel()
	wantAfterOutage := func(d *driver, want ...Recall) {
		d.t.Helper()
		d.calls(ambiguousStreak, badGateway)
		got := d.TakeRecalls()
		if !slices.Equal(got, want) {
			d.t.Errorf("got the recalls %+v, want %+v", got, want)
		}
	}
	example(t, "only an event's latest counted attempt is recalled, and keeps its due time", func(d *driver) {
		for _, failures := range []int32{0, 0, 1} {
			d.call(Event{ID: 1, Failures: failures}, badGateway)
		}
		wantAfterOutage(d, Recall{ID: 1, Failures: 2})
		d.now = noon.Add(time.Minute)
		d.wantStored("the receiver's own delay", d.call(event(1), blocked), "free retry in 5s")
		d.wantStored("a failure before the due time", d.call(event(1), bad), "free retry in 59m0s")
		d.wantStored("a permanent failure", d.call(event(1), dispatch.Outcome{Kind: dispatch.Dead}), "dead")
	})
	example(t, "an attempt before the receiver's last response is not recalled", func(d *driver) {
		repeat(2, func() { d.call(event(1), badGateway) })
		d.calls(1, ok)
		wantAfterOutage(d)
	})
	example(t, "a suspect's attempt is not recalled", func(d *driver) {
		d.call(event(1), badGateway)
		d.calls(1, ok)
		d.call(event(1), badGateway)
		wantAfterOutage(d)
	})
	example(t, "a dead letter is not recalled", func(d *driver) {
		repeat(2, func() { d.call(event(1), lastBadGateway) })
		wantAfterOutage(d)
	})
	example(t, "of one aggregate's unordered events, the latest ten are recalled", func(d *driver) {
		var counted []Recall
		for id := range int64(15) {
			repeat(2, func() { d.call(Event{ID: id}, badGateway) })
			counted = append(counted, Recall{ID: id, Failures: 1})
		}
		wantAfterOutage(d, counted[5:]...)
	})
}

func TestPark(t *testing.T) {
	t.Parallel()
	for _, tt := range []struct {
		name     string
		response dispatch.Outcome
		calls    int
		event    Event
		parked   bool
	}{
		{"an event makes room in an ambiguous outage", badGateway, 25, event(1), true},
		{"it stays while the streak may be chance", badGateway, 10, event(1), false},
		{"it stays if no other event can succeed either", unreachable, 25, event(1), false},
		{"it stays if its type has not failed", badGateway, 25, ofType("B", event(1)), false},
		{"after 404s, a new event stays for its first try", notFound, 25, event(1), false},
		{"after 404s, a retry makes room", notFound, 25, asRetry(event(1)), true},
		{"it stays under a limit on all events", slowDown, 50, event(1), false},
	} {
		example(t, tt.name, func(d *driver) {
			d.calls(tt.calls, tt.response)
			check(d, "parked", d.Park(tt.event, d.now) != nil, tt.parked)
		})
	}
	example(t, "a throttled tenant's backlog makes room once nothing else is sent", func(d *driver) {
		d.call(event(2), slowDown)
		d.overtakeAndRefuse(event(2), slowDown)
		d.limitBy429()
		check(d, "a partial outage as the limit begins", d.MayBePartialOutage(), false)
		d.wait(closedAfter + ms)
		d.calls(1, slowDown)
		d.wantStored("the parked event", d.Park(event(3), d.now), "free retry in 1s")
	})
	example(t, "an outage is no longer partial once connections fail", func(d *driver) {
		d.calls(25, badGateway)
		d.calls(1, unreachable)
		check(d, "a partial outage", d.MayBePartialOutage(), false)
	})
}
