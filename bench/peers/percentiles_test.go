package peers

import (
	"testing"
	"time"

	"github.com/HdrHistogram/hdrhistogram-go"
)

// latencies is a distribution of durations, to three significant digits.
type latencies struct{ h *hdrhistogram.Histogram }

// newLatencies returns a histogram for durations from a microsecond to ten minutes.
func newLatencies() latencies {
	return latencies{hdrhistogram.New(int64(time.Microsecond), int64(10*time.Minute), 3)}
}

func (l latencies) add(tb testing.TB, d time.Duration) {
	tb.Helper()
	if err := l.h.RecordValue(int64(max(d, time.Microsecond))); err != nil {
		tb.Fatal(err)
	}
}

// figures are the results of a measurement, by unit.
type figures map[string]float64

func (f figures) report(b *testing.B) {
	for unit, value := range f {
		b.ReportMetric(value, unit)
	}
}

// add adds more figures, with prefix before their names.
func (f figures) add(prefix string, more figures) {
	for unit, value := range more {
		f[prefix+unit] = value
	}
}

// addPercentiles adds percentiles in microseconds, with prefix before their names. It omits a
// percentile if there are so few samples that it would equal the maximum.
func (f figures) addPercentiles(prefix string, l latencies) {
	for _, p := range []struct {
		name    string
		percent float64
	}{{"p50", 50}, {"p99", 99}} {
		if float64(l.h.TotalCount())*(100-p.percent) >= 100 {
			f[prefix+p.name+"-us"] = float64(l.h.ValueAtPercentile(p.percent)) / float64(time.Microsecond)
		}
	}
}
