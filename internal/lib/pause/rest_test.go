package pause

import (
	"testing"
	"time"
)

func TestRestFollowsLastingSlowness(t *testing.T) {
	const ms = time.Millisecond
	var r Rest
	for i, scan := range []struct{ took, want time.Duration }{
		{ms, 0},
		{ms, 100 * ms},
		{10 * time.Second, 100 * ms}, // one wait for a lock
		{ms, 100 * ms},
		{100 * ms, 100 * ms},
		{110 * ms, 10 * time.Second},
		{time.Hour, 11 * time.Second},
		{time.Hour, maxRest},
		{ms, 100 * ms},
	} {
		if got := r.After(scan.took); got != scan.want {
			t.Errorf("scan %d took %s: the rest is %s, want %s", i, scan.took, got, scan.want)
		}
	}
}
