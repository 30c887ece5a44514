package precise

import (
	"testing"
	"time"
)

// A timerfd that is set to 0 would never fire.
func TestSleepEndsAndIsNeverEarly(t *testing.T) {
	for _, d := range []time.Duration{-time.Hour, 0, 1, 300 * time.Microsecond, 3 * time.Millisecond} {
		began := time.Now()
		Sleep(d)
		if slept := time.Since(began); slept < d {
			t.Errorf("slept for %s, want %s", slept, d)
		}
	}
}
