package measure

import (
	"fmt"
	"strings"

	"github.com/outbox/outbox/internal/lab/measure/stats"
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
	// Detail flags a figure that tables leave out.
	Detail bool `json:"-"`
}

// RatioUnit returns the benchmark unit for Ratio: ratio-p50 for p50-us, and ratio for events/s.
func (f Figure) RatioUnit() string {
	if i := strings.LastIndex(f.Unit, "-"); i > 0 {
		return "ratio-" + f.Unit[:i]
	}
	return "ratio"
}

// Compare returns a figure with its floor and their ratio.
func Compare(unit string, value, floor float64) Figure {
	return Figure{Unit: unit, Value: value, Floor: floor, Ratio: ratio(value, floor)}
}

// ratio returns a ÷ b, or 0 if b is 0.
func ratio(a, b float64) float64 {
	if b == 0 {
		return 0
	}
	return a / b
}

// percentiles returns figures that compare the distribution d with its floor.
func percentiles(d, floor *stats.Durations) (figures []Figure) {
	for _, p := range []float64{50, 95, 99, 99.9} {
		f := Compare(fmt.Sprintf("p%v-us", p), d.At(p), floor.At(p))
		f.Detail = p == 95 || p == 99.9
		figures = append(figures, f)
	}
	return append(figures,
		Figure{Unit: "max-us", Value: d.At(100)},
		Figure{Unit: "samples", Value: float64(d.Len()), Floor: float64(floor.Len()), Detail: true})
}
