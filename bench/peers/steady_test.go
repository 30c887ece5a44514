package peers

import (
	"fmt"
	"math/rand/v2"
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

// randomly schedules rate events a second as a Poisson process, the same for every candidate. A
// late event is due now, so a round ends on time even if the publishers cannot keep up.
func randomly(rate int) schedule {
	var offsets [steadyPublishers]time.Duration
	var sources [steadyPublishers]*rand.Rand
	for i := range sources {
		sources[i] = rand.New(rand.NewPCG(uint64(i), 1))
	}
	mean := float64(steadyPublishers*time.Second) / float64(rate)
	return func(began time.Time, publisher, n int) time.Time {
		if n == 0 {
			offsets[publisher] = 0
		}
		offsets[publisher] += time.Duration(sources[publisher].ExpFloat64() * mean)
		return began.Add(max(offsets[publisher], time.Since(began)))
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
	whole := newLatencies()
	fromCommit := newLatencies()
	for _, e := range events {
		for _, group := range l.groups {
			handled := l.handled[delivery{group, e.event}]
			whole.add(tb, handled.Sub(e.due))
			fromCommit.add(tb, handled.Sub(e.committed))
		}
	}
	f.addPercentiles("", whole)
	f.addPercentiles("deliver-", fromCommit)
	return f
}
