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
		{ms, 50 * ms},
		{10 * time.Second, 50 * ms}, // one wait for a lock
		{ms, 50 * ms},
		{100 * ms, 50 * ms},
		{110 * ms, 5 * time.Second},
		{time.Hour, 5500 * ms},
		{time.Hour, maxRest},
		{ms, 50 * ms},
	} {
		if got := r.After(scan.took); got != scan.want {
			t.Errorf("scan %d took %s: the rest is %s, want %s", i, scan.took, got, scan.want)
		}
	}
}
