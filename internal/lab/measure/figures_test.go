package measure

import (
	"testing"
	"time"
)

func TestRatioUnit(t *testing.T) {
	t.Parallel()
	for unit, want := range map[string]string{"events/s": "ratio", "p99.9-us": "ratio-p99.9", "insert-log-B": "ratio-insert-log"} {
		if got := (Figure{Unit: unit}).RatioUnit(); got != want {
			t.Errorf("%s: %s, want %s", unit, got, want)
		}
	}
}

func TestSchedule(t *testing.T) {
	t.Parallel()
	dues := schedule(1000, 10*time.Second, 1)
	if n := len(dues); n < 9_500 || n > 10_500 {
		t.Errorf("%d events in ten seconds", n)
	}
	even := 0
	for i, due := range dues[1:] {
		if due < dues[i] {
			t.Fatal("due times fall")
		}
		if gap := due - dues[i]; gap > 900*time.Microsecond && gap < 1100*time.Microsecond {
			even++
		}
	}
	if even > len(dues)/5 {
		t.Errorf("%d of %d events are a millisecond apart", even, len(dues))
	}
	if again := schedule(1000, 10*time.Second, 1); again[0] != dues[0] || len(again) != len(dues) {
		t.Error("the same seed makes another schedule")
	}
	if least := schedule(1, 0, 1); len(least) != 1 {
		t.Errorf("%d events of a slice without length", len(least))
	}
}
