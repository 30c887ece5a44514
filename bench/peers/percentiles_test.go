package peers

import (
	"fmt"
	"testing"

	"github.com/outbox/outbox/internal/lab/measure/stats"
)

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
func (f figures) addPercentiles(prefix string, l *stats.Durations) {
	for _, p := range []float64{50, 99} {
		if float64(l.Len())*(100-p) >= 100 {
			f[fmt.Sprintf("%sp%v-us", prefix, p)] = l.At(p)
		}
	}
}
