package peers

import (
	"math/rand/v2"
	"testing"
	"time"

	"github.com/outbox/outbox/internal/lab/measure/precise"
	"github.com/outbox/outbox/internal/lab/measure/stats"
)

const (
	// The warm-up prepares query plans and fills caches. It ends after latencyWarmUp events or
	// after latencyWarmUpFor, whichever comes first.
	latencyWarmUp    = 50
	latencyWarmUpFor = 3 * time.Second
	// latencyPause is the shortest time between two events. It exceeds every tuned peer's interval
	// between two fetches.
	latencyPause = 3 * time.Millisecond
)

// arrival records when the handler of event n started.
type arrival struct {
	n  int
	at time.Time
}

// BenchmarkLatency measures the time from commit to handler on an idle consumer: see the package's
// documentation.
func BenchmarkLatency(b *testing.B) { takeTurns(b, candidates(), measureLatency) }

func BenchmarkGroupsLatency(b *testing.B) { takeTurns(b, threeGroups, measureLatency) }

func measureLatency(b *testing.B, c candidate) {
	db := newBenchDB(b, c)
	arrivals := make(chan arrival, 1024)
	stop := db.consume(b, func(n int) {
		at := time.Now()
		arrivals <- arrival{n, at}
	})
	publisher := db.connect(b)
	n := 0
	// next publishes an event and waits for it to arrive. It then sleeps until the consumer is
	// idle, plus jitter, so that the next event falls at a random point in the fetch interval.
	next := func(l *stats.Durations) {
		n++
		if err := db.commit(b.Context(), publisher, n); err != nil {
			b.Fatal(err)
		}
		committed := time.Now()
		for range c.groups {
			l.Add(await(b, arrivals, n).Sub(committed))
		}
		precise.Sleep(latencyPause + rand.N(latencyPause))
	}

	discarded := &stats.Durations{}
	for began := time.Now(); n < latencyWarmUp && time.Since(began) < latencyWarmUpFor; {
		next(discarded)
	}
	l := &stats.Durations{}
	// The 99th percentile needs a hundred samples.
	for began := time.Now(); time.Since(began) < *length || l.Len() < 100; {
		next(l)
	}
	stop()
	f := figures{"events": float64(l.Len())}
	f.addPercentiles("", l)
	f.report(b)
}

// await waits for the next delivery of event n, and returns its time.
func await(b *testing.B, arrivals <-chan arrival, n int) time.Time {
	b.Helper()
	deadline := time.NewTimer(waitTimeout)
	defer deadline.Stop()
	for {
		select {
		case a := <-arrivals:
			if a.n == n {
				return a.at
			}
		case <-deadline.C:
			b.Fatalf("event %d has not arrived", n)
		}
	}
}
