package flow

import (
	"testing"
	"time"
)

// The status names a long pause for exactly as long as it keeps calls from starting.
func TestStatusOfAPause(t *testing.T) {
	t.Parallel()
	anHour := tooMany(time.Hour)
	anHour.Error = "429"
	wantPause := func(d *driver, when string, until time.Duration) {
		d.t.Helper()
		check(d, "the pause "+when, d.status().Pause, Pause{Until: noon.Add(until), Reason: "429"})
		check(d, "unavailable "+when, d.status().UnavailableSince.IsZero(), false)
		d.wantPermit(when, None, noon.Add(until).Sub(d.now))
	}
	wantNone := func(d *driver, when string) {
		d.t.Helper()
		check(d, "the pause "+when, d.status().Pause, Pause{})
	}

	example(t, "it ends by itself", func(d *driver) {
		d.calls(1, anHour)
		d.wait(time.Hour - ms)
		wantPause(d, "before its end", time.Hour)
		d.wait(ms)
		wantNone(d, "at its end")
	})
	example(t, "an operator ends it", func(d *driver) {
		d.calls(1, anHour)
		d.Resume()
		wantNone(d, "after Resume")
	})
	example(t, "a running call can extend it, but not shorten it", func(d *driver) {
		calls := d.startMany(3)
		d.endAll(anHour, calls[0])
		d.wait(time.Minute)
		d.endAll(anHour, calls[1])
		d.endAll(ok, calls[2])
		wantPause(d, "after a success", time.Hour+time.Minute)
	})
	example(t, "it outlasts the probes of a circuit breaker that running calls open", func(d *driver) {
		calls := d.startMany(1 + ambiguousStreak)
		d.endAll(anHour, calls[0])
		d.endAll(overloaded, calls[1:]...)
		d.wait(time.Minute)
		check(d, "the breaker is open", d.breaker.open, true)
		wantPause(d, "with an open breaker", time.Hour)
		d.wait(time.Hour)
		wantNone(d, "while the breaker probes")
	})
	example(t, "a call that has bypassed the limit can request it", func(d *driver) {
		d.limitBy429()
		d.calls(1, ok)
		requested := d.now.Sub(noon)
		d.endAll(anHour, d.Start(Newest, d.now))
		wantPause(d, "after that call", requested+time.Hour)
	})
	example(t, "short pauses are not named, however many follow each other", func(d *driver) {
		d.calls(5, tooMany(unavailableAfter-ms))
		wantNone(d, "in the fifth short one")
	})
	example(t, "a 503 requests none", func(d *driver) {
		postponed := overloaded
		postponed.Pause = time.Hour
		d.calls(2*ambiguousStreak, postponed)
		wantNone(d, "after a run of 503s")
	})
}
