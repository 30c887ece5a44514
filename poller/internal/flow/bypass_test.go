package flow

import (
	"fmt"
	"testing"
	"time"
)

// confirmLimit starts a limit and ends its slow start, after which new events may bypass it.
func (d *driver) confirmLimit() {
	d.limitBy429()
	d.calls(closeRefusals+1, ok)
	d.calls(1, slowDown)
}

// startBypassing starts all calls that may bypass the limit now.
func (d *driver) startBypassing() (calls []Call) {
	for range 100 {
		p, _ := d.Permit(d.now)
		if p != Newest {
			break
		}
		calls = append(calls, d.Start(p, d.now))
	}
	return calls
}

func TestWhichEventsMayBypass(t *testing.T) {
	t.Parallel()
	d := newDriver(t)
	d.confirmLimit()
	refused := event(d.lastID)
	newer := d.newEvent()
	successor := Event{ID: newer.ID, Aggregate: refused.Aggregate}
	check(d, "an event that is newer than all refused ones", d.MayBypass(newer), true)
	check(d, "an older event", d.MayBypass(event(2)), false)
	check(d, "a retry", d.MayBypass(asRetry(newer)), false)
	check(d, "a newer event of a refused aggregate", d.MayBypass(successor), false)
	d.Resume()
	d.limitBy429()
	check(d, "that event under a later limit", d.MayBypass(successor), true)
}

func TestBypass(t *testing.T) {
	t.Parallel()
	example(t, "four accepted calls add a slot, and a refusal takes those away", func(d *driver) {
		d.confirmLimit()
		for round, want := range []int{1, 1, 1, 1, 2, 2, 3} {
			running := d.startBypassing()
			check(d, fmt.Sprint("concurrent calls in round ", round), len(running), want)
			d.endAll(ok, running...)
		}
		running := d.startBypassing()
		d.endAll(ok, running[1:]...)
		d.endAll(slowDown, running[0])
		check(d, "concurrent calls after a refusal", len(d.startBypassing()), 1)
		d.wantRate("after calls that were not sent at the pace", 18)
	})
	example(t, "from the second refusal on, it rests for a doubling number of paced calls", func(d *driver) {
		d.confirmLimit()
		running := d.startBypassing()
		for i, want := range []int{0, 16, 32, 64} {
			d.endAll(slowDown, running...)
			running = d.startBypassing()
			paced := 0
			for ; len(running) == 0 && paced < 100; paced++ {
				d.calls(1, ok)
				running = d.startBypassing()
			}
			check(d, fmt.Sprint("paced calls after refusal ", i+1), paced, want)
		}
	})
	example(t, "its pause applies to all events", func(d *driver) {
		d.confirmLimit()
		d.endAll(waitASecond, d.startBypassing()...)
		d.wantPermit("after the refusal", None, time.Second)
	})
}
