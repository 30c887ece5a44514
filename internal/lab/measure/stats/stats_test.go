package stats

import (
	"math"
	"testing"
	"time"
)

func TestDurations(t *testing.T) {
	t.Parallel()
	var d Durations
	if got := d.At(50); got != 0 {
		t.Errorf("the median of nothing is %v", got)
	}
	for n := 1000; n >= 0; n-- {
		d.Add(time.Duration(n) * time.Millisecond)
	}
	d.Add(-time.Hour)
	for p, want := range map[float64]float64{0: 0, 50: 499_500, 99: 989_990, 100: 1_000_000} {
		if got := d.At(p); math.Abs(got-want) > 1 {
			t.Errorf("p%v is %v µs, want %v", p, got, want)
		}
	}
}

func TestMedian(t *testing.T) {
	t.Parallel()
	for _, tt := range []struct {
		values []float64
		want   float64
	}{{nil, 0}, {[]float64{3}, 3}, {[]float64{9, 1, 2}, 2}, {[]float64{9, 1, 2, 4}, 3}} {
		if got := Median(tt.values); got != tt.want {
			t.Errorf("the median of %v is %v, want %v", tt.values, got, tt.want)
		}
	}
}
