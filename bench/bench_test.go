package bench

import (
	"errors"
	"os"
	"strconv"
	"strings"
	"testing"

	"github.com/outbox/outbox/internal/lab/measure"
	"github.com/outbox/outbox/internal/lab/measure/stats"
	"github.com/outbox/outbox/internal/lab/testrig/netcut"
)

func BenchmarkLatency(b *testing.B)      { run(b, "Latency") }
func BenchmarkDrain(b *testing.B)        { run(b, "Drain") }
func BenchmarkPublish(b *testing.B)      { run(b, "Publish") }
func BenchmarkPublishBatch(b *testing.B) { run(b, "PublishBatch") }
func BenchmarkCosts(b *testing.B)        { run(b, "Costs") }
func BenchmarkIdle(b *testing.B)         { run(b, "Idle") }
func BenchmarkRest(b *testing.B)         { run(b, "Rest") }
func BenchmarkMemory(b *testing.B)       { run(b, "Memory") }
func BenchmarkAged(b *testing.B)         { runOne(b, measure.Aged(eventsOr(b, 10_000_000))) }

func BenchmarkSilent(b *testing.B) {
	runOne(b, measure.Silent(func(network, target string) measure.Proxy { return netcut.New(b, network, target) }))
}

func BenchmarkSnapshot(b *testing.B) { runOn(b, &vacuumed, measure.Snapshot(1000)) }

// run runs the workloads of a group, such as Latency.
func run(b *testing.B, group string) {
	b.Helper()
	for _, w := range measure.Plan() {
		switch prefix, name, found := strings.Cut(w.Name, "/"); {
		case prefix != group:
		case found:
			b.Run(name, func(b *testing.B) { runOne(b, w) })
		default:
			runOne(b, w)
		}
	}
}

func runOne(b *testing.B, w measure.Workload) {
	b.Helper()
	runOn(b, &shared, w)
}

// runOn runs a workload on the given server.
func runOn(b *testing.B, on *server, w measure.Workload) {
	b.Helper()
	skipIfShort(b)
	server := on.open(b)
	if *budget >= 0 {
		w.Budget = *budget
	}
	reportMedians(b, func() (measure.Result, error) { return w.Run(b.Context(), server, w.Budget) })
}

// reportMedians repeats a measurement as -benchtime asks, and reports the median of each figure.
// The duration of the run itself is meaningless.
func reportMedians(b *testing.B, once func() (measure.Result, error)) {
	b.Helper()
	values := make(map[string][]float64)
	add := func(unit string, value float64) { values[unit] = append(values[unit], value) }
	for b.Loop() {
		result, err := once()
		if errors.Is(err, errors.ErrUnsupported) {
			b.Skip(err)
		}
		if err != nil {
			b.Fatal(err)
		}
		if result.Note != "" {
			b.Log(result.Note)
		}
		for _, f := range result.Figures {
			add(f.Unit, f.Value)
			if f.Floor != 0 {
				add("floor-"+f.Unit, f.Floor)
			}
			if f.Ratio != 0 {
				add(f.RatioUnit(), f.Ratio)
			}
		}
	}
	for unit, all := range values {
		b.ReportMetric(stats.Median(all), unit)
	}
	b.ReportMetric(0, "ns/op")
}

// eventsVariable replaces the number of events of Aged, Console, Replay and DeadLetters.
const eventsVariable = "OUTBOX_BENCH_EVENTS"

func eventsOr(b *testing.B, usual int) int {
	b.Helper()
	text := os.Getenv(eventsVariable)
	if text == "" {
		return usual
	}
	n, err := strconv.Atoi(text)
	if err != nil || n < 1 {
		b.Fatalf("%s: %q is no positive number", eventsVariable, text)
	}
	return n
}
