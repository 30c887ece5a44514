package retry

import (
	"testing"
	"time"
)

func TestSpread(t *testing.T) {
	t.Parallel()
	now := time.Date(2026, 1, 1, 12, 0, 0, 0, time.UTC)
	var s Spreader
	if d := s.Reserve(now); d != 0 {
		t.Errorf("one attempt waits for %s", d)
	}
	now = now.Add(time.Hour)
	most := time.Duration(0)
	for range 20 * maxFreeRate {
		most = max(most, s.Reserve(now))
	}
	if most < 19*time.Second || most > 20*time.Second {
		t.Errorf("the attempts of 20 s come back within %s", most)
	}
	if d := s.Reserve(now.Add(time.Minute)); d != 0 {
		t.Errorf("after a pause one attempt waits for %s", d)
	}
}
