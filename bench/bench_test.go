package bench

import (
	"context"
	"errors"
	"strings"
	"testing"

	"github.com/outbox/outbox"
	"github.com/outbox/outbox/audit"
	"github.com/outbox/outbox/internal/measure"
	"github.com/outbox/outbox/internal/testrig/netcut"
	"github.com/outbox/outbox/metrics"
)

func BenchmarkLatency(b *testing.B)      { run(b, "Latency") }
func BenchmarkDrain(b *testing.B)        { run(b, "Drain") }
func BenchmarkOptions(b *testing.B)      { run(b, "Options") }
func BenchmarkPublish(b *testing.B)      { run(b, "Publish") }
func BenchmarkPublishBatch(b *testing.B) { run(b, "PublishBatch") }
func BenchmarkCosts(b *testing.B)        { run(b, "Costs") }
func BenchmarkIdle(b *testing.B)         { run(b, "Idle") }
func BenchmarkRest(b *testing.B)         { run(b, "Rest") }
func BenchmarkMemory(b *testing.B)       { run(b, "Memory") }
func BenchmarkDown(b *testing.B)         { runEach(b, measure.Down(eventsOr(b, 1_000_000))) }
func BenchmarkAged(b *testing.B)         { runEach(b, measure.Aged(eventsOr(b, 10_000_000))) }

func BenchmarkSilent(b *testing.B) {
	runOne(b, measure.Silent(func(network, target string) measure.Proxy { return netcut.New(b, network, target) }))
}

func BenchmarkSnapshot(b *testing.B) {
	b.Run("group=unnamed", func(b *testing.B) { runOn(b, &vacuumed, measure.Snapshot("", 1000)) })
	b.Run("group=named", func(b *testing.B) { runOn(b, &vacuumed, measure.Snapshot("named", 1000)) })
}

// plan is measure.Plan plus the workloads for worker options, which depend on other modules.
var plan = append(
	measure.Plan(),
	measure.DrainWith("audit", func(ctx context.Context, c *outbox.Config) error {
		c.Audit = true
		_, err := audit.Create(ctx, c.Pool)
		return err
	}),
	measure.DrainWith("metrics", func(_ context.Context, c *outbox.Config) error {
		c.Observer = metrics.New().Observer()
		return nil
	}),
)

// run runs the workloads of a group, such as Latency.
func run(b *testing.B, group string) {
	b.Helper()
	for _, w := range plan {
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

// runOn runs a workload on the given server and reports the median of each figure. The duration of
// the run itself is meaningless.
func runOn(b *testing.B, on *server, w measure.Workload) {
	b.Helper()
	server := on.open(b)
	if *budget >= 0 {
		w.Budget = *budget
	}
	values := make(map[string][]float64)
	add := func(unit string, value float64) { values[unit] = append(values[unit], value) }
	for b.Loop() {
		result, err := w.Run(b.Context(), server, w.Budget)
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
		b.ReportMetric(measure.Median(all), unit)
	}
	b.ReportMetric(0, "ns/op")
}
