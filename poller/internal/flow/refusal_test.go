package flow

import (
	"fmt"
	"testing"
	"time"

	"github.com/outbox/outbox/dispatch"
)

// overtakeAndRefuse delivers a new event, and then repeats e, which the receiver refuses with o.
func (d *driver) overtakeAndRefuse(e Event, o dispatch.Outcome) *dispatch.Outcome {
	d.calls(1, ok)
	return d.call(e, o)
}

// wantBackoff checks for a free retry whose delay is longest, less a jitter of up to half.
func (d *driver) wantBackoff(what string, o *dispatch.Outcome, longest time.Duration) {
	d.t.Helper()
	if o == nil {
		d.t.Fatalf("%s: got requeued, want a backoff of up to %s", what, longest)
	}
	check(d, what+" is free", o.Free, true)
	check(d, "the start of the backoff after "+what, o.Ended, d.now)
	if o.Delay < longest/2 || o.Delay > longest {
		d.t.Errorf("%s: got a backoff of %s, want %s to %s", what, o.Delay, longest/2, longest)
	}
}

func TestBackoff(t *testing.T) {
	t.Parallel()
	for f, requeues := range map[failure]int{status429: 6, status503: 1} {
		example(t, f.name+" is repeated at once, and then with a delay that doubles", func(d *driver) {
			for range requeues {
				d.wantStored("an early refusal", d.call(event(1), f.Outcome), "requeued")
			}
			for i := range 12 {
				d.wantBackoff("a later refusal", d.call(event(1), f.Outcome), min(25*ms<<i, 8*time.Second))
			}
		})
	}
	example(t, "under a limit, the pace takes the place of the backoff", func(d *driver) {
		d.limitBy429()
		repeat(maxRequeues+1, func() { d.wantStored("a paced refusal", d.call(event(1), slowDown), "requeued") })
	})
}

func TestReceiverThatRefusesEverything(t *testing.T) {
	t.Parallel()
	example(t, "the second refusal in a row calls for a probe", func(d *driver) {
		d.limitBy429()
		d.calls(5, ok)
		d.calls(1, slowDown)
		d.wantNextPermit("after one refusal", Any)
		d.calls(1, slowDown)
		d.wantNextPermit("after two refusals", Probe)
	})
	example(t, "after two seconds, refusals are stored for operators to see", func(d *driver) {
		d.limitBy429()
		d.wait(2 * time.Second)
		d.wantStored("a refusal at two seconds", d.call(event(2), slowDown), "requeued")
		d.wantStored("a later refusal", d.call(event(3), slowDown), "free retry in 1s")
	})
	example(t, "it is unavailable once its pauses add up to ten seconds", func(d *driver) {
		d.calls(9, waitASecond)
		check(d, "the status in the ninth pause", d.status(), Status{Rate: 10})
		d.calls(1, waitASecond)
		want := Status{Rate: 10, UnavailableSince: noon, Until: noon.Add(10 * time.Second)}
		check(d, "the status in the tenth pause", d.status(), want)
	})
}

func TestPauses(t *testing.T) {
	t.Parallel()
	example(t, "no later response shortens the pause of a 429", func(d *driver) {
		running := d.startMany(4)
		for i, o := range []dispatch.Outcome{tooMany(time.Minute), waitASecond, slowDown, ok} {
			d.endAll(o, running[i])
			d.wantPermit(fmt.Sprint("after response ", i+1), None, time.Minute)
		}
	})
	example(t, "the pause of a 503 delays only its event", func(d *driver) {
		d.wantStored("the refusal", d.call(event(1), pausing503.Outcome), "free retry in 1s")
		d.wantPermit("for other events", Any, 0)
	})
	example(t, "a tenant's refusals without a pause waive no pause", func(d *driver) {
		d.call(event(1), slowDown)
		d.overtakeAndRefuse(event(1), slowDown)
		d.overtakeAndRefuse(event(1), waitASecond)
		d.wantPermit("after a refusal of another form", None, time.Second)
	})
	example(t, "a refusal at full speed waives no pause, since a shared limit would cause it too", func(d *driver) {
		d.call(event(1), waitASecond)
		d.Resume()
		d.overtakeAndRefuse(event(1), waitASecond)
		d.wantPermit("after the second refusal", None, time.Second)
	})
	example(t, "an earlier worker's retry pauses no others, but only during start-up", func(d *driver) {
		d.calls(startupCalls-1, ok)
		d.call(asRetry(event(1)), waitASecond)
		d.wantPermit("after the last call of the start-up", Any, 0)
		d.call(asRetry(event(2)), waitASecond)
		d.wantPermit("after a later call", None, time.Second)
	})
	example(t, "an earlier worker's retry pauses all events at its second refusal", func(d *driver) {
		repeat(2, func() { d.call(asRetry(event(1)), waitASecond) })
		d.wantPermit("after the second refusal", None, time.Second)
	})
	example(t, "without a pause, an earlier worker's retries count towards the limit", func(d *driver) {
		repeat(maxDebt, func() { d.call(asRetry(d.newEvent()), slowDown) })
		d.wantPermit("after 24 refusals", None, 100*ms)
	})
	example(t, "an earlier worker's retry pauses all events under a limit", func(d *driver) {
		d.limitBy429()
		d.call(asRetry(event(2)), waitASecond)
		d.wantPermit("after the refusal", None, time.Second)
	})
	example(t, "overtakes waive no pause of a limit that is known to be shared", func(d *driver) {
		d.call(event(2), waitASecond)
		d.call(event(2), ok)
		repeat(conclusiveOvertakes+1, func() { d.overtakeAndRefuse(event(1), waitASecond) })
		d.wantPermit("after three overtakes", None, time.Second)
	})
}

func TestSharedOrPerTenant(t *testing.T) {
	t.Parallel()
	example(t, "a success calls for one retest of a refused event", func(d *driver) {
		d.limitBy429()
		d.calls(1, ok)
		d.wantPermit("while a shared limit regains capacity", None, retestDelay)
		d.wantNextPermit("for the retest", Probe)
		check(d, "the retested event", d.pick(event(2), event(1), event(3)).ID, 1)
		d.start()
		d.wantNextPermit("once the retest has started", Any)
	})
	example(t, "a success from before the limit calls for none", func(d *driver) {
		running := d.startMany(maxDebt + 1)
		d.endAll(slowDown, running[:maxDebt]...)
		d.endAll(ok, running[maxDebt])
		d.wantNextPermit("after the success", Any)
	})
	example(t, "a failed retest shows a tenant's limit", func(d *driver) {
		d.limitBy429()
		d.wantBackoff("the failed retest", d.overtakeAndRefuse(event(1), slowDown), tenantBackoff)
		check(d, "other events are unrestricted", d.Unrestricted(), true)
	})
	example(t, "a tenant's pauses delay no others, until a refused event succeeds", func(d *driver) {
		d.call(event(1), waitASecond)
		d.overtakeAndRefuse(event(1), waitASecond)
		d.calls(1, waitASecond)
		d.wantPermit("after another pause of the tenant", Any, 0)
		d.call(event(1), ok)
		d.calls(1, waitASecond)
		d.wantPermit("after a pause that may be shared", None, time.Second)
	})
	for age, want := range map[time.Duration]Permit{time.Second: Any, time.Second + ms: Probe} {
		example(t, fmt.Sprint("evidence of a shared limit is renewed after more than a second: ", age), func(d *driver) {
			d.limitBy429()
			d.wait(age)
			d.call(event(1), ok)
			d.wantNextPermit("after a refused event has succeeded", want)
		})
	}
	example(t, "three overtakes overrule the evidence of a shared limit", func(d *driver) {
		d.call(event(2), slowDown)
		d.call(event(2), ok)
		d.call(event(1), slowDown)
		for range 2 {
			d.wantStored("an early repetition", d.overtakeAndRefuse(event(1), slowDown), "requeued")
		}
		d.wantBackoff("the third repetition", d.overtakeAndRefuse(event(1), slowDown), tenantBackoff)
	})
	for debt, want := range map[int]bool{closeRefusals: true, closeRefusals + 1: false} {
		example(t, fmt.Sprint("a refusal in a burst shows no tenant's limit: a debt of ", debt), func(d *driver) {
			d.call(event(1), slowDown)
			d.calls(debt+repayment-1, slowDown)
			stored := d.overtakeAndRefuse(event(1), slowDown)
			check(d, "the event backs off as a tenant's does", stored != nil, want)
		})
	}
	example(t, "a success after a 503 does not show that a limit for 429 is shared", func(d *driver) {
		d.call(event(1), slowDown)
		d.call(event(2), overloaded)
		d.call(event(2), ok)
		d.wantBackoff("the second 429", d.call(event(1), slowDown), tenantBackoff)
	})
	example(t, "a limit for 503 is retested with an event that got a 503", func(d *driver) {
		d.call(event(1), slowDown)
		d.limitBy503()
		refused := event(d.lastID)
		d.calls(1, ok)
		check(d, "the retested event", d.pick(event(1), asRetry(refused), d.newEvent()).ID, refused.ID)
	})
}
