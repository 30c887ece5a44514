package peers

import (
	"fmt"
	"math/rand/v2"
	"slices"
	"testing"
	"time"

	"github.com/outbox/outbox/internal/lab/measure/stats"
)

// steadyPublishers is how many connections take turns in publishing.
const steadyPublishers = 8

// BenchmarkSteady measures latency at a fixed publishing rate. See the package documentation.
func BenchmarkSteady(b *testing.B) {
	for _, rate := range []int{100, 1000, 3000} {
		b.Run(fmt.Sprint("rate=", rate), func(b *testing.B) {
			takeTurnsAt(b, rate, append(candidates(), besideDeadLetters))
		})
	}
}

func BenchmarkReplicas(b *testing.B) { takeTurnsAt(b, 3000, []candidate{threeReplicas}) }

func BenchmarkFar(b *testing.B) { takeTurnsAt(b, 1000, farAway) }

func takeTurnsAt(b *testing.B, rate int, all []candidate) {
	takeTurns(b, all, func(b *testing.B, c candidate) {
		newLoad(b, c, steadyPublishers).publishSteadily(b, rate, *length).report(b)
	})
}

// evenly schedules rate events a second at even intervals.
func evenly(rate int) schedule {
	return func(began time.Time, publisher, n int) time.Time {
		return began.Add(time.Duration(n*steadyPublishers+publisher) * time.Second / time.Duration(rate))
	}
}

// randomly schedules rate events a second at independent random times, the same for every
// candidate. The times repeat after four seconds, so that even a short round has the exact rate. A
// late event is due now, so a round ends on time even if the publishers cannot keep up.
func randomly(rate int) schedule {
	const cycle = 4 * time.Second
	random := rand.New(rand.NewPCG(1, 1))
	offsets := make([]time.Duration, rate*int(cycle/time.Second))
	for i := range offsets {
		offsets[i] = time.Duration(random.Int64N(int64(cycle)))
	}
	slices.Sort(offsets)
	return func(began time.Time, publisher, n int) time.Time {
		event := n*steadyPublishers + publisher
		due := time.Duration(event/len(offsets))*cycle + offsets[event%len(offsets)]
		return began.Add(max(due, time.Since(began)))
	}
}

// publishSteadily publishes rate events a second: tiny events evenly, and others at random times.
func (l *load) publishSteadily(tb testing.TB, rate int, length time.Duration) figures {
	tb.Helper()
	next := randomly(rate)
	if l.scene.work == tiny {
		next = evenly(rate)
	}
	events, f := l.run(tb, length, next)
	arrived := l.await(tb, events, waitTimeout)
	if len(arrived) < len(events) {
		tb.Fatalf("%d of %d events have arrived", len(arrived), len(events))
	}
	whole := &stats.Durations{}
	fromCommit := &stats.Durations{}
	for _, e := range events {
		for _, group := range l.groups {
			handled := l.handled[delivery{group, e.event}]
			whole.Add(handled.Sub(e.due))
			fromCommit.Add(handled.Sub(e.committed))
		}
	}
	f.addPercentiles("", whole)
	f.addPercentiles("commit-", commitTimes(events))
	f.addPercentiles("deliver-", fromCommit)
	return f
}
