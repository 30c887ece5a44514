package dispatch

import (
	"testing"
	"time"
)

func TestSharedTransactionsFitTheirTarget(t *testing.T) {
	now := time.Now()
	for perEvent, want := range map[time.Duration]int{0: 128, time.Millisecond: 128, 5 * time.Millisecond: 40, 300 * time.Millisecond: 2} {
		var s txSizer
		s.failed(s.limit(now))
		for range 7 {
			s.committed(s.limit(now), time.Duration(s.limit(now))*perEvent)
		}
		s.suspend(now)
		if s.limit(now) != 1 || s.limit(now.Add(suspension)) != want {
			t.Errorf("at %s per event, the limit is %d and then %d, want 1 and %d", perEvent, s.limit(now), s.limit(now.Add(suspension)), want)
		}
	}
}
