package measure

import (
	"fmt"
	"math"
	"slices"
	"strings"
	"sync"
	"time"
)

// Result holds the figures from one run of a workload.
type Result struct {
	Name    string   `json:"name"`           // the workload's name
	Note    string   `json:"note,omitempty"` // a remark for readers
	Figures []Figure `json:"figures"`        // the most important one first
}

// Figure is one measured value. Unit is a Go benchmark unit, such as p50-us or events/s.
type Figure struct {
	Unit  string  `json:"unit"`
	Value float64 `json:"value"`
	Floor float64 `json:"floor,omitempty"` // the baseline's value, or 0 without a baseline
	Ratio float64 `json:"ratio,omitempty"` // Value ÷ Floor
	// Detail marks a figure that tables leave out.
	Detail bool `json:"-"`
}

// RatioUnit returns the benchmark unit for Ratio: ratio-p50 for p50-us, and ratio for events/s.
func (f Figure) RatioUnit() string {
	if i := strings.LastIndex(f.Unit, "-"); i > 0 {
		return "ratio-" + f.Unit[:i]
	}
	return "ratio"
}

// compare returns a figure with its floor and their ratio.
func compare(unit string, value, floor float64) Figure {
	return Figure{Unit: unit, Value: value, Floor: floor, Ratio: ratio(value, floor)}
}

// ratio returns a ÷ b, or 0 if b is 0.
func ratio(a, b float64) float64 {
	if b == 0 {
		return 0
	}
	return a / b
}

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

// durations collects samples, in microseconds. Only add is safe for concurrent use.
type durations struct {
	mu     sync.Mutex
	values []float64
}

// add records a sample. A negative duration counts as 0: a handler can start before the publisher
// sees the acknowledgement of its commit.
func (d *durations) add(duration time.Duration) {
	d.mu.Lock()
	defer d.mu.Unlock()
	d.values = append(d.values, max(0, duration.Seconds()*1e6))
}

// at returns the p-th percentile, in microseconds.
func (d *durations) at(p float64) float64 { return percentile(d.values, p) }

// percentiles returns figures that compare the distribution d with its floor.
func percentiles(d, floor *durations) (figures []Figure) {
	for _, p := range []float64{50, 95, 99, 99.9} {
		f := compare(fmt.Sprintf("p%v-us", p), d.at(p), floor.at(p))
		f.Detail = p == 95 || p == 99.9
		figures = append(figures, f)
	}
	return append(figures,
		Figure{Unit: "max-us", Value: d.at(100)},
		Figure{Unit: "samples", Value: float64(len(d.values)), Floor: float64(len(floor.values)), Detail: true})
}
