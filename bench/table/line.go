package main

import (
	"fmt"
	"math"
	"slices"
	"strings"

	"github.com/outbox/outbox/internal/measure/report"
)

// line is a line of a table in the page. Its row's name and its label identify it.
type line struct {
	label    string
	cells    []cell // nil stays empty
	optional bool   // a figure that was not measured becomes a dash
}

func newLine(label string, cells ...cell) line { return line{label: label, cells: cells} }

// cell computes a figure.
type cell func(results) float64

// median shows microseconds as milliseconds.
func median(key string) cell {
	if strings.Contains(key, "-us") {
		return func(r results) float64 { return r.median(key) / 1000 }
	}
	return func(r results) float64 { return r.median(key) }
}

// worst is the highest round, in milliseconds.
func worst(key string) cell {
	return func(r results) float64 { return slices.Max(append([]float64{r.median(key)}, r[key]...)) / 1000 }
}

// besideFloor has a figure, its floor, and the ratio of both medians.
func besideFloor(label, key, floor string) line {
	return newLine(label, median(key), median(floor), func(r results) float64 { return r.median(key) / r.median(floor) })
}

// fill returns the row's lines in Markdown.
func (row row) fill(r results) (lines []string, err error) {
	for _, l := range row.lines {
		text := row.head(l)
		for _, c := range l.cells {
			if c != nil {
				value := c(r)
				switch {
				case !math.IsNaN(value) && !math.IsInf(value, 0):
					text += report.Number("", value)
				case l.optional:
					text += "–"
				default:
					return nil, fmt.Errorf("no figure for %q: the benchmark was skipped, or had too few samples", l.label)
				}
			}
			text += "|"
		}
		lines = append(lines, text)
	}
	return lines, nil
}

// head is the first cell of a line.
func (row row) head(l line) string { return fmt.Sprintf("|`%s` %s|", row.name, l.label) }
