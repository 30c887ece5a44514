// Package stats computes the medians and percentiles of all benchmarks, and reads their output.
package stats

import (
	"math"
	"slices"
	"sync"
	"time"
)

// Median returns the median of values, or 0 if there are none.
func Median(values []float64) float64 { return percentile(values, 50) }

// percentile returns the p-th percentile (0 to 100), interpolated between the two nearest values.
// It returns 0 if there are no values.
func percentile(values []float64, p float64) float64 {
	if len(values) == 0 {
		return 0
	}
	sorted := slices.Sorted(slices.Values(values))
	below, part := math.Modf(p / 100 * float64(len(sorted)-1))
	i := int(below)
	return sorted[i] + part*(sorted[min(i+1, len(sorted)-1)]-sorted[i])
}

// Durations collects samples, in microseconds. Only Add is safe for concurrent use.
type Durations struct {
	mu     sync.Mutex
	values []float64
}

// Add records a sample. A negative duration counts as 0: a handler can start before the publisher
// sees the acknowledgement of its commit.
func (d *Durations) Add(duration time.Duration) {
	d.mu.Lock()
	defer d.mu.Unlock()
	d.values = append(d.values, max(0, duration.Seconds()*1e6))
}

// At returns the p-th percentile, in microseconds.
func (d *Durations) At(p float64) float64 { return percentile(d.values, p) }

// Len returns the number of samples.
func (d *Durations) Len() int { return len(d.values) }
