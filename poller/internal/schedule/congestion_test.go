package schedule

import (
	"testing"
	"time"

	"pgregory.net/rapid"
)

// The pause depends on how long polls queue. It does not depend on the distance or the speed of the
// server, which are in every round trip.
func TestPauseFollowsCongestion(t *testing.T) {
	t.Parallel()
	const (
		us = time.Microsecond
		ms = time.Millisecond
	)
	shortest := DefaultPace.Look
	for _, distance := range []time.Duration{20 * us, 100 * us, 2 * ms, 20 * ms} {
		var c congestion
		for _, phase := range []struct {
			name   string
			queued []time.Duration // by successive polls
			want   time.Duration
		}{
			{"a server with time to spare", []time.Duration{50 * us, 100 * us, 0}, shortest},
			{"a stall now and then", []time.Duration{50 * ms, 0, 0, 0}, shortest},
			{"a saturated server", []time.Duration{0, 2 * ms, ms, 3 * ms, 2 * ms}, longestPause},
			{"time to spare again, with the slower polls of a long pause", []time.Duration{200 * us, 200 * us, 0, 0, 0}, shortest},
		} {
			var pause time.Duration
			for range 40 {
				for _, queued := range phase.queued {
					pause = c.pauseAfter(distance+queued, shortest)
				}
			}
			if pause != phase.want {
				t.Errorf("%s away, %s: the pause is %s, want %s", distance, phase.name, pause, phase.want)
			}
		}
	}
}

func TestLongerRouteBecomesNormal(t *testing.T) {
	t.Parallel()
	var c congestion
	pause := c.pauseAfter(100*time.Microsecond, DefaultPace.Look)
	for range 1000 {
		pause = c.pauseAfter(2*time.Millisecond, DefaultPace.Look)
	}
	if pause != DefaultPace.Look {
		t.Errorf("the pause stays at %s", pause)
	}
}

func TestPauseStaysWithinItsBounds(t *testing.T) {
	t.Parallel()
	rapid.Check(t, func(t *rapid.T) {
		shortest := rapid.SampledFrom([]time.Duration{0, DefaultPace.Look, time.Second}).Draw(t, "shortest")
		var c congestion
		for _, took := range rapid.SliceOf(rapid.Int64Range(0, int64(time.Hour))).Draw(t, "round trips") {
			pause := c.pauseAfter(time.Duration(took), shortest)
			if pause < shortest || pause > max(shortest, longestPause) {
				t.Fatalf("the pause is %s", pause)
			}
		}
	})
}
