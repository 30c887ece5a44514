package dbclock

import (
	"testing"
	"time"

	"pgregory.net/rapid"
)

// TestClockReadings takes readings of a clock that drifts and is occasionally adjusted. After each
// reading, the offset must be within the Clock's error bound, and that bound must be at most half
// of the reading's round trip.
func TestClockReadings(t *testing.T) {
	t.Parallel()
	rapid.Check(t, func(t *rapid.T) {
		var c Clock
		now := time.Unix(1_700_000_000, 0)
		ahead := time.Duration(rapid.Int64Range(-1e12, 1e12).Draw(t, "ahead"))
		for range rapid.IntRange(1, 20).Draw(t, "readings") {
			passed := rapid.Int64Range(0, 60e9).Draw(t, "passed")
			now = now.Add(time.Duration(passed))
			drift := int64(float64(passed) * maxDrift)
			ahead += time.Duration(rapid.Int64Range(-drift, drift).Draw(t, "drift"))
			if rapid.IntRange(0, 9).Draw(t, "is set") == 9 {
				ahead += time.Duration(rapid.SampledFrom([]int64{-1, 1}).Draw(t, "by")) * time.Hour
			}
			there := time.Duration(rapid.Int64Range(1, 1e9).Draw(t, "there"))
			back := time.Duration(rapid.Int64Range(1, 1e9).Draw(t, "back"))
			began := now
			now = now.Add(there + back)
			c.record(began, began.Add(there+ahead), now)
			within := c.maxError + time.Duration(maxDrift*float64(now.Sub(c.readAt)))
			if wrong := (c.Offset() - ahead).Abs(); wrong > within+time.Microsecond || within > (there+back)/2+time.Microsecond {
				t.Fatalf("off by %s, believed to be exact to %s after a reading that took %s", wrong, within, there+back)
			}
		}
	})
}
