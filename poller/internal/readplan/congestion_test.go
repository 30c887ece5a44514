package readplan

import (
	"testing"
	"time"

	"pgregory.net/rapid"
)

// The poll interval depends on the queueing delay. It does not depend on the baseline latency,
// which is part of every round trip.
func TestPauseFollowsCongestion(t *testing.T) {
	t.Parallel()
	const (
		us = time.Microsecond
		ms = time.Millisecond
	)
	shortest := DefaultPace.MinInterval
	for _, baseline := range []time.Duration{20 * us, 100 * us, 2 * ms, 20 * ms} {
		var c congestion
		for _, phase := range []struct {
			name   string
			queued []time.Duration // queueing delays of successive polls
			want   time.Duration
		}{
			{"a server with time to spare", []time.Duration{50 * us, 100 * us, 0}, shortest},
			{"a stall now and then", []time.Duration{50 * ms, 0, 0, 0}, shortest},
			{"a saturated server", []time.Duration{0, 2 * ms, ms, 3 * ms, 2 * ms}, maxCongestedInterval},
			{"time to spare again, with the slower polls of a long pause", []time.Duration{200 * us, 200 * us, 0, 0, 0}, shortest},
		} {
			var pause time.Duration
			for range 40 {
				for _, queued := range phase.queued {
					pause = c.nextInterval(baseline+queued, 0, shortest)
				}
			}
			if pause != phase.want {
				t.Errorf("baseline %s, %s: the interval is %s, want %s", baseline, phase.name, pause, phase.want)
			}
		}
	}
}

func TestLongerRouteBecomesNormal(t *testing.T) {
	t.Parallel()
	var c congestion
	pause := c.nextInterval(100*time.Microsecond, 0, DefaultPace.MinInterval)
	for range 1000 {
		pause = c.nextInterval(2*time.Millisecond, 0, DefaultPace.MinInterval)
	}
	if pause != DefaultPace.MinInterval {
		t.Errorf("the pause stays at %s", pause)
	}
}

func TestPauseStaysWithinItsBounds(t *testing.T) {
	t.Parallel()
	rapid.Check(t, func(t *rapid.T) {
		shortest := rapid.SampledFrom([]time.Duration{0, DefaultPace.MinInterval, time.Second}).Draw(t, "shortest")
		var c congestion
		for _, took := range rapid.SliceOf(rapid.Int64Range(0, int64(time.Hour))).Draw(t, "round trips") {
			pause := c.nextInterval(time.Duration(took), 0, shortest)
			if pause < shortest || pause > max(shortest, maxCongestedInterval) {
				t.Fatalf("the pause is %s", pause)
			}
		}
	})
}

// On a server with time to spare, the interval returns to its minimum for any size of events.
func TestLargeEventsAreNoCongestion(t *testing.T) {
	t.Parallel()
	for _, size := range []int{80, 1500, 10_000} {
		c := congestion{baseline: 100 * time.Microsecond, interval: maxCongestedInterval}
		for range 50 {
			bytes := size * int(1+c.interval.Milliseconds()) // 1,000 events a second
			c.nextInterval(200*time.Microsecond+time.Duration(bytes)*40, bytes, DefaultPace.MinInterval)
		}
		if c.interval != DefaultPace.MinInterval {
			t.Errorf("with events of %d bytes the interval stays at %s", size, c.interval)
		}
	}
}
