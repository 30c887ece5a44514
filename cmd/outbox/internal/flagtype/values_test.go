package flagtype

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
		var d Duration
		if err := d.Set(text); err != nil || time.Duration(d) != want {
			t.Errorf("%q is %s, %v, want %s", text, time.Duration(d), err, want)
		}
		var again Duration
		if err := again.Set(d.String()); err != nil || again != d {
			t.Errorf("%s is printed as %s, which is %s, %v", time.Duration(d), &d, time.Duration(again), err)
		}
	}
	for _, text := range []string{
		"", "0", "0d", "5", "d", "w", "-1d", "+1d", "1d-1h", "1..5d", ".d",
		"106752d", "15251w", "106751d24h", "99999999999999999999d",
	} {
		var d Duration
		if err := d.Set(text); err == nil || !strings.HasSuffix(err.Error(), "is not a duration greater than zero, such as 250ms, 30s, 12h or 30d") {
			t.Errorf("%q is %s, %v", text, time.Duration(d), err)
		}
	}
	for d, want := range map[time.Duration]string{0: "", 30 * day: "30d", day: "1d", 36 * time.Hour: "36h", 90 * time.Minute: "1h30m", 30 * time.Second: "30s", 10 * time.Minute: "10m"} {
		if got := (*Duration)(&d).String(); got != want {
			t.Errorf("%s is printed as %q, want %q", d, got, want)
		}
	}
}

func TestSize(t *testing.T) {
	t.Parallel()
	for text, want := range map[string]ByteSize{"1": 1, "1536": 1536, "2KiB": 2048, "4 MiB": 4 << 20, "1GiB": 1 << 30} {
		var z ByteSize
		if err := z.Set(text); err != nil || z != want {
			t.Errorf("%q is %d, %v", text, z, err)
		}
		var again ByteSize
		if err := again.Set(z.String()); err != nil || again != z {
			t.Errorf("%d is printed as %s, which is %d, %v", z, &z, again, err)
		}
	}
}

func FuzzRate(f *testing.F) {
	known := map[string]time.Duration{
		"20/s": time.Second, "20/min": time.Minute, "20/10s": 10 * time.Second, "20/d": 24 * time.Hour, "20/hour": time.Hour,
		"0/s": 0, "20/": 0, "/s": 0, "20/0s": 0, "20/-1s": 0, "0.5/s": 0,
	}
	for text := range known {
		f.Add(text)
	}
	f.Fuzz(func(t *testing.T, text string) {
		var r Rate
		err := r.Set(text)
		if err == nil && (r.Events <= 0 || r.Per <= 0) {
			t.Errorf("%q is %+v", text, r)
		}
		if want, ok := known[text]; ok && ((err == nil) != (want > 0) || err == nil && r != Rate{20, Duration(want)}) {
			t.Errorf("%q is %+v, %v", text, r, err)
		}
	})
}
