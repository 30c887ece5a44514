package peers

import (
	"math/rand/v2"
	"testing"
	"time"
)

const (
	// latencyWarmUp events come first, unmeasured, for at most latencyWarmUpFor: plans and caches
	// are made.
	latencyWarmUp    = 50
	latencyWarmUpFor = 3 * time.Second
	// latencyPause is the shortest time between two events.
	latencyPause = 3 * time.Millisecond
)

// arrival is the start of a handler.
type arrival struct {
	n  int
	at time.Time
}

// BenchmarkLatency measures the time from commit to handler on an idle consumer: see the package's
// documentation.
func BenchmarkLatency(b *testing.B) { takeTurns(b, candidates(), measureLatency) }

func BenchmarkGroupsLatency(b *testing.B) { takeTurns(b, threeGroups, measureLatency) }

func measureLatency(b *testing.B, c candidate) {
	bed := newBed(b, c)
	arrivals := make(chan arrival, 1024)
	stop := bed.consume(b, func(data string) {
		at := time.Now()
		arrivals <- arrival{number(data), at}
	})
	publisher := bed.connect(b)
	n := 0
	// next publishes an event and waits until it has arrived. Then it pauses for as long as the
	// consumer needs to come to rest, and up to twice that, so that the next event meets its timer
	// anywhere.
	next := func(l latencies) {
		n++
		if err := bed.commit(b.Context(), publisher, n); err != nil {
			b.Fatal(err)
		}
		committed := time.Now()
		for range c.groups {
			l.add(b, await(b, arrivals, n).Sub(committed))
		}
		pause := max(c.timer, latencyPause)
		time.Sleep(pause + rand.N(pause))
	}
	for began, unused := time.Now(), newLatencies(); n < latencyWarmUp && time.Since(began) < latencyWarmUpFor; {
		next(unused)
	}
	l := newLatencies()
	// The 99th percentile needs a hundred samples. Untuned peers would take minutes for them.
	for began := time.Now(); time.Since(began) < *length || *onlyTuned && l.h.TotalCount() < 100; {
		next(l)
	}
	stop()
	f := figures{"events": float64(l.h.TotalCount())}
	f.addPercentiles("", l)
	f.report(b)
}

// await returns when event n was next handled.
func await(b *testing.B, arrivals <-chan arrival, n int) time.Time {
	b.Helper()
	deadline := time.NewTimer(patience)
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
