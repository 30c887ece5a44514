package bench

import (
	"os"
	"strconv"
	"strings"
	"testing"

	"github.com/outbox/outbox/internal/measure"
)

// eventsVariable replaces the number of events of Subscribers, Down, Aged and Console.
const eventsVariable = "OUTBOX_BENCH_EVENTS"

func BenchmarkSubscribers(b *testing.B) { runEach(b, measure.Subscribers(eventsOr(b, 100_000))...) }

func runEach(b *testing.B, workloads ...measure.Workload) {
	b.Helper()
	for _, w := range workloads {
		_, name, _ := strings.Cut(w.Name, "/")
		b.Run(name, func(b *testing.B) { runOne(b, w) })
	}
}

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
