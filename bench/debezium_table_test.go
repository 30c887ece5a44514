package bench

import (
	"cmp"
	"os/exec"
	"slices"
	"strings"
	"testing"

	"github.com/outbox/outbox/internal/lab/measure/report"
	"github.com/outbox/outbox/internal/lab/measure/stats"
)

// column is one of the compared relays, with its figures.
type column struct {
	name string
	// binary is the path of an outbox. Without it, the relay is Debezium with the settings.
	binary   string
	profiled bool
	settings []string

	warm    relay                // lives through all rounds
	figures map[string][]float64 // by unit, one for each round
}

// parseColumns reads the value of -relays.
func parseColumns(b *testing.B, list string) (columns []*column) {
	b.Helper()
	for word := range strings.FieldsSeq(cmp.Or(strings.TrimSpace(list), "outbox debezium tuned")) {
		name, path, isBinary := strings.Cut(word, "=")
		c := &column{name: name, figures: map[string][]float64{}}
		switch {
		case isBinary:
			c.binary = fromRoot(b, path)
			_, err := exec.LookPath(c.binary)
			must(b, err)
		case name == "outbox":
			c.profiled = *profile != ""
			c.binary = buildOutbox(b, c.profiled)
		case name == "tuned":
			c.settings = tunedConnector
		case name != "debezium":
			b.Fatalf("unknown relay %q: use outbox, debezium, tuned or NAME=BINARY, separated by spaces", word)
		}
		columns = append(columns, c)
	}
	return columns
}

func (c *column) isDebezium() bool { return c.binary == "" }

// newRelay returns a relay whose process has not started yet, and ends with b at the latest.
func (c *column) newRelay(b *testing.B) relay {
	if c.isDebezium() {
		return &connectRelay{owner: b, settings: c.settings}
	}
	return &outboxRelay{binary: c.binary, profiled: c.profiled}
}

func (c *column) record(b *testing.B, unit string, value float64) {
	b.ReportMetric(value, unit)
	c.figures[unit] = append(c.figures[unit], value)
}

func (c *column) recordCost(b *testing.B, step string, spent cost) {
	c.record(b, step+"-relay-us", spent.relayCPU.Seconds()*1e6)
	c.record(b, step+"-server-us", spent.serverCPU.Seconds()*1e6)
	c.record(b, step+"-broker-us", spent.brokerCPU.Seconds()*1e6)
	c.record(b, step+"-WAL-B", spent.walBytes)
	c.record(b, step+"-MiB", spent.residentMiB)
}

var relayRows = []struct{ unit, label string }{
	{"at10-p50-ms", "p50 at 10/s, ms"},
	{"at10-p99-ms", "p99 at 10/s, ms"},
	{"at500-p50-ms", "p50 at 500/s, ms"},
	{"at500-p99-ms", "p99 at 500/s, ms"},
	{"drain-events/s", "drain, events/s"},
	{"start-s", "start to the first event, s"},
	{"at500-MiB", "resident memory at 500/s, MiB"},
	{"drain-MiB", "resident memory after the drain, MiB"},
	{"at10-relay-us", "relay CPU at 10/s, µs per event"},
	{"at500-relay-us", "relay CPU at 500/s, µs per event"},
	{"drain-relay-us", "relay CPU in the drain, µs per event"},
	{"at500-server-us", "PostgreSQL CPU at 500/s, with publishing, µs per event"},
	{"drain-server-us", "PostgreSQL CPU in the drain, µs per event"},
	{"at500-WAL-B", "WAL at 500/s, with publishing, bytes per event"},
}

// relayTable returns the medians in Markdown. If tuned was measured, each outbox has a ratio to it.
func relayTable(columns []*column) string {
	lines := []string{"||", "|---|"}
	for _, row := range relayRows {
		lines = append(lines, "|"+row.label+"|")
	}
	add := func(heading string, value func(unit string) float64) {
		lines[0] += heading + "|"
		lines[1] += "--:|"
		for i, row := range relayRows {
			lines[2+i] += report.Number("", value(row.unit)) + "|"
		}
	}
	for _, c := range columns {
		add(c.name, c.median)
	}
	tuned := slices.IndexFunc(columns, func(c *column) bool { return c.name == "tuned" })
	for _, c := range columns {
		if tuned >= 0 && !c.isDebezium() {
			add(c.name+" ÷ tuned", func(unit string) float64 { return c.median(unit) / columns[tuned].median(unit) })
		}
	}
	return strings.Join(lines, "\n") + "\n"
}

func (c *column) median(unit string) float64 { return stats.Median(c.figures[unit]) }
