package admin

import (
	"math"
	"slices"
	"testing"
	"time"
)

func TestRetryTimeLeft(t *testing.T) {
	t.Parallel()
	ladder := append([]time.Duration{time.Second, time.Minute}, slices.Repeat([]time.Duration{time.Hour}, 500)...)
	for _, limit := range []int{1, 2, 3, 10, 100, 101, 102, 500} {
		s := retrySchedule{Attempts: limit, Delays: ladder[:min(limit-1, 100)]}
		for failed := range limit + 2 {
			var want time.Duration
			for attempt := failed + 1; attempt < limit; attempt++ {
				want += ladder[attempt-1]
			}
			if got, ok := s.timeLeft(failed); !ok || got != want {
				t.Errorf("after %d of %d attempts: %s, %t, want %s", failed, limit, got, ok, want)
			}
		}
	}
	for _, s := range []retrySchedule{{}, {Attempts: math.MaxInt, Delays: ladder}} {
		if got, ok := s.timeLeft(1); ok {
			t.Errorf("%d attempts: a forecast of %s", s.Attempts, got)
		}
	}
}
