package main

import (
	"fmt"
	"maps"
	"math"
	"regexp"
	"slices"
	"strings"

	"github.com/outbox/outbox/internal/lab/measure/stats"
)

// results holds a benchmark's values, one per round. A key is a unit, such as "p50-us". For
// bench/peers, the library and its settings follow the unit: "p50-us river/tuned".
type results map[string][]float64

// candidate extracts the library and its settings from a benchmark name. It ignores the GOMAXPROCS
// suffix that go test appends.
var candidate = regexp.MustCompile(`/peer=([^/]+)/settings=(.+?)(-\d+)?$`)

// parseResults reads the output of go test -bench. With byName, the benchmark's name follows each
// unit.
func parseResults(output string, byName bool) results {
	r := results{}
	for line := range strings.Lines(output) {
		name, figures := stats.ParseLine(line)
		suffix := ""
		if m := candidate.FindStringSubmatch(name); m != nil {
			suffix = " " + m[1] + "/" + m[2]
		} else if byName {
			suffix = " " + name
		}
		for unit, value := range figures {
			r[unit+suffix] = append(r[unit+suffix], value)
		}
	}
	return r
}

// median returns the median of all rounds, or NaN if the figure was not measured.
func (r results) median(key string) float64 {
	if len(r[key]) == 0 {
		return math.NaN()
	}
	return stats.Median(r[key])
}

// span returns the range of all rounds.
func (r results) span(key string) string {
	if len(r[key]) == 0 {
		return missing
	}
	return number(slices.Min(r[key])) + " to " + number(slices.Max(r[key]))
}

// String lists each median with its range, and then every round.
func (r results) String() string {
	var b strings.Builder
	for _, key := range slices.Sorted(maps.Keys(r)) {
		var rounds []string
		for _, value := range r[key] {
			rounds = append(rounds, number(value))
		}
		fmt.Fprintf(&b, "  %-48s %10s   (%s)   %s\n", key, number(r.median(key)), r.span(key), strings.Join(rounds, " "))
	}
	return b.String()
}
