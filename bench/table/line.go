package main

import (
	"fmt"
	"math"
	"slices"
	"strings"

	"github.com/outbox/outbox/internal/lab/measure/report"
)

// line is one line of a Markdown table in pageFile or detailsFile. The name of its row and its
// label together identify it.
type line struct {
	label    string
	cells    []cell // A nil cell is left empty.
	optional bool   // If true, a missing figure is shown as a dash instead of failing.
}

func newLine(label string, cells ...cell) line { return line{label: label, cells: cells} }

// orDash makes l optional. CPU times need Linux and a local server, and counts of statements need
// pg_stat_statements.
func (l line) orDash() line {
	l.optional = true
	return l
}

// missing stands for a figure that was not measured.
const missing = "–"

func number(value float64) string {
	if math.IsNaN(value) || math.IsInf(value, 0) {
		return missing
	}
	return report.Number("", value)
}

// cell computes the value of one table cell.
type cell func(results) float64

// median returns a cell with the median of all rounds. It converts microseconds to milliseconds.
func median(key string) cell {
	if strings.Contains(key, "-us") {
		return func(r results) float64 { return r.median(key) / 1000 }
	}
	return func(r results) float64 { return r.median(key) }
}

// worst returns a cell with the maximum of all rounds, in milliseconds.
func worst(key string) cell {
	return func(r results) float64 { return slices.Max(append([]float64{r.median(key)}, r[key]...)) / 1000 }
}

// ratio returns a cell with the median of key divided by the median of floor, its baseline.
func ratio(key, floor string) cell {
	return func(r results) float64 { return r.median(key) / r.median(floor) }
}

// relativeToFloor returns a line with the ratio of a figure to the floor of the same benchmark.
func relativeToFloor(label, unit string) line { return newLine(label, ratio(unit, "floor-"+unit)) }

// fill returns the row's lines in Markdown.
func (row row) fill(r results) (lines []string, err error) {
	for _, l := range row.lines {
		text := row.head(l)
		for _, c := range l.cells {
			if c != nil {
				figure := number(c(r))
				if figure == missing && !l.optional {
					return nil, fmt.Errorf("no figure for %q: the benchmark was skipped, or had too few samples", l.label)
				}
				text += figure
			}
			text += "|"
		}
		lines = append(lines, text)
	}
	return lines, nil
}

// head returns the first cell of l in Markdown.
func (row row) head(l line) string { return fmt.Sprintf("|`%s` %s|", row.name, l.label) }
