package stats

import (
	"strconv"
	"strings"
)

// ParseLine returns the name and the figures, by unit, in a line of go test -bench. It leaves out
// ns/op, which is only the duration of a whole measurement. Other lines have no figures.
func ParseLine(line string) (name string, figures map[string]float64) {
	if !strings.HasPrefix(line, "Benchmark") {
		return "", nil
	}
	fields := strings.Fields(line)
	figures = map[string]float64{}
	for i := 3; i < len(fields); i += 2 {
		value, err := strconv.ParseFloat(fields[i-1], 64)
		if err == nil && fields[i] != "ns/op" {
			figures[fields[i]] = value
		}
	}
	return strings.TrimPrefix(fields[0], "Benchmark"), figures
}
