package main

import (
	"strings"
	"testing"
	"time"
)

func TestDuration(t *testing.T) {
	t.Parallel()
	const day = 24 * time.Hour
	for text, want := range map[string]time.Duration{
		"250ms": 250 * time.Millisecond, "1h30m": 90 * time.Minute,
		"30d": 30 * day, "1d": day, "2w": 14 * day, "1.5d": 36 * time.Hour, "1w2d12h30m": 9*day + 12*time.Hour + 30*time.Minute,
		"106751d": 106751 * day, // the longest in whole days
	} {
		var d duration
		if err := d.Set(text); err != nil || time.Duration(d) != want {
			t.Errorf("%q is %s, %v, want %s", text, time.Duration(d), err, want)
		}
		var again duration
		if err := again.Set(d.String()); err != nil || again != d {
			t.Errorf("%s is printed as %s, which is %s, %v", time.Duration(d), &d, time.Duration(again), err)
		}
	}
	for _, text := range []string{
		"", "0", "0d", "5", "d", "w", "-1d", "+1d", "1d-1h", "1..5d", ".d",
		"106752d", "15251w", "106751d24h", "99999999999999999999d",
	} {
		var d duration
		if err := d.Set(text); err == nil || !strings.HasSuffix(err.Error(), "is not a duration greater than zero, such as 250ms, 30s, 12h or 30d") {
			t.Errorf("%q is %s, %v", text, time.Duration(d), err)
		}
	}
	for d, want := range map[time.Duration]string{0: "", 30 * day: "30d", day: "1d", 36 * time.Hour: "36h", 90 * time.Minute: "1h30m", 30 * time.Second: "30s", 10 * time.Minute: "10m"} {
		if got := (*duration)(&d).String(); got != want {
			t.Errorf("%s is printed as %q, want %q", d, got, want)
		}
	}
}
