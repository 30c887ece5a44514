package flow

import (
	"fmt"
	"testing"
	"time"

	"github.com/outbox/outbox/dispatch"
)

func TestConfiguredRate(t *testing.T) {
	t.Parallel()
	example(t, "zero means no limit", func(d *driver) {
		d.Control = New(0)
		check(d, "unrestricted", d.Unrestricted(), true)
		check(d, "an event may join a batch", d.TryJoin(d.now), true)
	})
	example(t, "each event of a batch counts, and a burst is worth 10 ms", func(d *driver) {
		d.Control = New(200)
		d.start()
		check(d, "a second event may join", d.TryJoin(d.now), true)
		check(d, "a third event may join", d.TryJoin(d.now), false)
		d.wantPermit("after the burst", None, 5*ms)
	})
}

func TestLimitBegins(t *testing.T) {
	t.Parallel()
	example(t, "after 24 refusals, and is reported once it has applied", func(d *driver) {
		d.calls(23, slowDown)
		d.wantPermit("after 23 refusals", Any, 0)
		d.calls(1, status429.Outcome)
		d.wantPermit("after 24 refusals", None, 100*ms)
		d.wantRate("before a call has waited", 0)
		d.start()
		check(d, "the status after a call has waited", d.status(), Status{Rate: 10, Reason: "429"})
	})
	example(t, "not while a third of the calls are accepted", func(d *driver) {
		for range 50 {
			d.calls(2, slowDown)
			d.calls(1, ok)
		}
		check(d, "unrestricted", d.Unrestricted(), true)
	})
	for _, other := range []failure{status429, status502} {
		example(t, "a "+other.name+" between 503s is no accepted call", func(d *driver) {
			for range 12 {
				d.calls(2, overloaded)
				d.calls(1, other.Outcome)
			}
			d.calls(1, slowDown) // closes the breaker
			d.start()
			d.wantRate("after 24 responses with 503", 10)
		})
	}
}

func TestPace(t *testing.T) {
	t.Parallel()
	example(t, "429 without a pause", func(d *driver) {
		d.limitBy429()
		d.calls(5, ok)
		d.wantRate("after five steps of the slow start", 20)
		d.calls(1, slowDown)
		d.wantRate("after a refusal, which costs 10%", 18)
		d.calls(1, ok)
		d.wantRate("after a success, which now adds 1%", 18.18)
		d.calls(50, slowDown)
		d.wantRate("at the minimum", 1)
	})
	example(t, "429 with a pause", func(d *driver) {
		d.calls(1, waitASecond)
		d.wantRate("after the first pause", 10)
		d.calls(5, ok)
		d.calls(1, waitASecond)
		d.wantRate("after the slow start has overshot to 20, which costs 30%", 14)
		d.calls(1, waitASecond)
		d.wantRate("after a refusal right after a pause, which the pace cannot have caused", 14)
		d.calls(1, ok)
		d.wantRate("after a success, which adds 0.13%", 14.02)
		d.calls(1, waitASecond)
		d.wantRate("after a later pause, which costs 15%", 11.92)
	})
	example(t, "the lower of the limits for 429 and 503 applies", func(d *driver) {
		d.limitBy503()
		d.calls(1, overloaded)
		d.wantRate("after a 503, which costs a quarter", 7.5)
		d.calls(1, waitASecond)
		d.wantPermit("in the pause of the higher limit", None, time.Second)
		d.wait(time.Second)
		d.wantRate("while 429 allows 10", 7.5)
		d.calls(3, slowDown)
		d.wantRate("after three cuts of 10% for 429", 7.29)
	})
	example(t, "the probes of an outage do not lower it", func(d *driver) {
		d.limitBy503()
		d.calls(6, badGateway)
		d.calls(1, overloaded)
		d.wantRate("after the paced 503 that opens the breaker", 7.5)
		d.calls(5, overloaded)
		d.wantRate("after five probes", 7.5)
	})
	example(t, "a batch counts as one call", func(d *driver) {
		d.limitBy429()
		d.calls(4, ok)
		batch := d.start()
		d.endAll(ok, batch, batch)
		d.wantRate("after five accepted calls", 20)
		batch = d.start()
		d.endAll(slowDown, batch, batch)
		d.wantRate("after one refused call", 18)
	})
	example(t, "a high pace allows a burst that is worth 10 ms", func(d *driver) {
		d.limitBy429()
		d.calls(145, ok)
		d.wantRate("after a long slow start", 300)
		d.wait(time.Second)
		d.wantAllowance(3)
	})
}

func TestResumeEndsLimitsAndPauses(t *testing.T) {
	t.Parallel()
	d := newDriver(t)
	d.limitBy503()
	d.calls(1, tooMany(time.Hour))
	d.Resume()
	d.wantPermit("after Resume", Any, 0)
	check(d, "the status after Resume", d.status(), Status{})
}

// wantAllowance checks how many calls may start at once. Right after a call, the pace allows none,
// so those are the calls of a trial.
func (d *driver) wantAllowance(want int) {
	d.t.Helper()
	got := 0
	for ; got < 100; got++ {
		p, later := d.Permit(d.now)
		if !later.IsZero() {
			break
		}
		d.Start(p, d.now)
	}
	check(d, "calls that may start at once", got, want)
}

// beginTrial starts a limit for 429, and then a trial of one call.
func (d *driver) beginTrial() {
	d.limitBy429()
	d.calls(closeRefusals, ok)
	d.calls(1, slowDown)
}

func TestTrials(t *testing.T) {
	t.Parallel()
	example(t, "two close refusals start a trial", func(d *driver) {
		d.beginTrial()
		d.wantAllowance(1)
	})
	example(t, "refusals that are further apart confirm the limit", func(d *driver) {
		d.limitBy429()
		d.calls(closeRefusals+1, ok)
		d.calls(1, slowDown)
		d.wantAllowance(0)
	})
	example(t, "each accepted call allows four more", func(d *driver) {
		d.beginTrial()
		d.calls(1, ok)
		d.wantAllowance(4)
	})
	for name, o := range map[string]dispatch.Outcome{"success": ok, "refusal": slowDown} {
		example(t, "a "+name+" from before the trial is ignored", func(d *driver) {
			d.limitBy429()
			d.calls(1, ok)
			running := d.startMany(2)
			d.endAll(slowDown, running[0])
			d.endAll(o, running[1])
			d.wantAllowance(1)
		})
	}
	example(t, "quick refusals among calls that still run start a trial instead of a limit", func(d *driver) {
		d.calls(50, ok)
		running := d.startMany(2 * maxDebt)
		for i := range maxDebt {
			d.endAll(slowDown, running[2*i])
		}
		d.wantAllowance(0)
		d.endAll(ok, running[1])
		d.wantAllowance(4)
	})
	example(t, "a close refusal with a pause starts no trial, so running calls still count", func(d *driver) {
		d.limitBy429()
		d.calls(1, ok)
		running := d.startMany(2)
		d.endAll(waitASecond, running[0])
		d.wait(time.Second)
		before := d.status().Rate
		d.endAll(ok, running[1])
		check(d, "the success has raised the rate", d.status().Rate > before, true)
	})
	example(t, "a success from before the trial causes no wait for a retest", func(d *driver) {
		d.limitBy429()
		d.calls(1, ok)
		running := d.startMany(3)
		d.endAll(slowDown, running[0])    // starts the trial
		d.endAll(waitASecond, running[1]) // ends it
		d.wait(time.Second)
		d.endAll(ok, running[2])
		d.wantPermit("after the pause", Probe, 0)
	})
	example(t, "a trial that outlasts five seconds ends the limit", func(d *driver) {
		d.beginTrial()
		d.wait(5 * time.Second)
		d.calls(1, ok)
		check(d, "unrestricted after five seconds", d.Unrestricted(), false)
		d.wait(ms)
		d.calls(1, ok)
		check(d, "unrestricted after more than five seconds", d.Unrestricted(), true)
	})
	example(t, "a late success of a failed trial does not end the limit", func(d *driver) {
		d.beginTrial()
		d.calls(1, ok)
		running := d.startMany(4)
		d.endAll(slowDown, running[:3]...)
		d.wait(trialLength + ms)
		d.endAll(ok, running[3])
		check(d, "unrestricted", d.Unrestricted(), false)
	})
}

// Each refusal of a trial postpones the next trial by 100 ms, and each success takes back half that.
func TestTimeOfTheNextTrial(t *testing.T) {
	t.Parallel()
	// trial503 starts a trial with a success, since the 503s may have been an outage, and fails it.
	trial503 := func(d *driver, accepted, refused int) time.Time {
		d.calls(1, ok)
		began := d.now
		d.calls(accepted, ok)
		d.endAll(overloaded, d.startMany(refused)...)
		return began
	}
	for _, tt := range []struct {
		name    string
		trigger dispatch.Outcome
		calls   int
		prepare func(d *driver) (due time.Time)
	}{
		{"after more than eight seconds without a refusal", ok, 1, func(d *driver) time.Time {
			d.limitBy429()
			d.calls(1, ok)
			return noon.Add(8*time.Second + 1)
		}},
		{"after a trial with 429s", slowDown, 1, func(d *driver) time.Time {
			d.beginTrial()
			began := d.now
			d.calls(5, ok)
			d.calls(11, slowDown)
			d.calls(1, ok)
			return began.Add(11*100*ms - 5*50*ms)
		}},
		{"after a trial with 503s", ok, 12, func(d *driver) time.Time {
			d.limitBy503()
			return trial503(d, 1, 14).Add(14*100*ms - 50*ms)
		}},
		{"the successes of an earlier trial give no credit", ok, 12, func(d *driver) time.Time {
			d.limitBy503()
			trial503(d, 100, 24)
			return trial503(d, 0, 12).Add(12 * 100 * ms)
		}},
	} {
		for early, want := range map[time.Duration]int{time.Nanosecond: 0, 0: tt.calls} {
			example(t, fmt.Sprintf("%s, %s early", tt.name, early), func(d *driver) {
				d.now = tt.prepare(d).Add(-early)
				d.calls(1, tt.trigger)
				d.wantAllowance(want)
			})
		}
	}
}
