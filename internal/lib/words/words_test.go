package words_test

import (
	"testing"
	"time"

	"github.com/outbox/outbox/internal/lib/words"
)

func TestCount(t *testing.T) {
	t.Parallel()
	for n, want := range map[int64]string{0: "0", 999: "999", 1000: "1,000", 1284: "1,284", 12_345_678: "12,345,678", -1284: "-1,284"} {
		if got := words.Count(n); got != want {
			t.Errorf("%d: %q, want %q", n, got, want)
		}
	}
	if got := words.AtMost(10_001, 10_000); got != "10,000+" {
		t.Errorf("beyond a bound: %q", got)
	}
}

func TestEvents(t *testing.T) {
	t.Parallel()
	for noun, want := range map[string]string{"order": "2 orders", "category": "2 categories", "key": "2 keys", "box": "2 boxes"} {
		if got := words.Quantity(2, noun); got != want {
			t.Errorf("%q, want %q", got, want)
		}
	}
	if got := words.Quantity(1, "category"); got != "1 category" {
		t.Error(got)
	}
}

func TestDuration(t *testing.T) {
	t.Parallel()
	for d, want := range map[time.Duration]string{
		-time.Second: "0 s", 812 * time.Microsecond: "0.8 ms", 3 * time.Millisecond: "3 ms", 84 * time.Millisecond: "84 ms", 1500 * time.Millisecond: "1.5 s",
		61 * time.Second: "61 s", 41 * time.Minute: "41 min", 3 * time.Hour: "3 h", 72 * time.Hour: "3 days",
	} {
		if got := words.Duration(d); got != want {
			t.Errorf("%s: %q, want %q", d, got, want)
		}
	}
}

func TestTimes(t *testing.T) {
	t.Parallel()
	now := time.Date(2026, 12, 17, 3, 14, 52, 0, time.UTC).In(time.FixedZone("KST", 9*60*60))
	for ago, want := range map[time.Duration]string{0: "03:14:52 UTC", 4 * time.Hour: "16 Dec, 23:14 UTC", 400 * 24 * time.Hour: "12 Nov 2025, 03:14 UTC"} {
		if got := words.Clock(now.Add(-ago), now); got != want {
			t.Errorf("%s ago: %q, want %q", ago, got, want)
		}
	}
	for in, want := range map[time.Duration]string{
		time.Hour: "at 04:14 UTC", 70 * time.Hour: "on Sunday at 01:14 UTC", 8 * 24 * time.Hour: "on 25 December", -5 * time.Hour: "on Wednesday at 22:14 UTC",
		20 * 24 * time.Hour: "on 6 January 2027", 365 * 24 * time.Hour: "on 17 December 2027",
	} {
		if got := words.Moment(now.Add(in), now); got != want {
			t.Errorf("in %s: %q, want %q", in, got, want)
		}
	}
}
