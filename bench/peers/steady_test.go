package peers

import (
	"fmt"
	"testing"
	"time"
)

// steadyPublishers is how many connections take turns in publishing.
const steadyPublishers = 8

// BenchmarkSteady measures latency at a fixed publishing rate. See the package documentation.
func BenchmarkSteady(b *testing.B) {
	for _, rate := range []int{100, 1000, 3000} {
		b.Run(fmt.Sprint("rate=", rate), func(b *testing.B) {
			takeTurnsAt(b, rate, append(candidates(), namedGroup, besideDeadLetters))
		})
	}
}

func BenchmarkReplicas(b *testing.B) { takeTurnsAt(b, 3000, []candidate{threeReplicas}) }

func BenchmarkFar(b *testing.B) { takeTurnsAt(b, 1000, farAway) }

func takeTurnsAt(b *testing.B, rate int, all []candidate) {
	takeTurns(b, all, func(b *testing.B, c candidate) { publishSteadily(b, c, rate, *length).report(b) })
}

// publishSteadily publishes rate events per second, at even intervals.
func publishSteadily(tb testing.TB, c candidate, rate int, length time.Duration) figures {
	tb.Helper()
	l := newLoad(tb, c, steadyPublishers)
	events, f := l.run(tb, length, func(began time.Time, publisher, n int) (int, time.Time) {
		event := n*steadyPublishers + publisher
		return event, began.Add(time.Duration(event) * time.Second / time.Duration(rate))
	})
	arrived := l.await(tb, events, waitTimeout)
	if len(arrived) < len(events) {
		tb.Fatalf("%d of %d events have arrived", len(arrived), len(events))
	}
	whole := newLatencies()
	delivery := newLatencies()
	for _, e := range events {
		whole.add(tb, l.handled[e.event].Sub(e.due))
		delivery.add(tb, l.handled[e.event].Sub(e.committed))
	}
	f.addPercentiles("", whole)
	f.addPercentiles("deliver-", delivery)
	return f
}
