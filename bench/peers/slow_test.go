package peers

import (
	"context"
	"testing"
	"time"

	outbox "github.com/outbox/outbox"
)

// slowCall lets a subscriber with the default concurrency handle 320 events a second.
const slowCall = 200 * time.Millisecond

// besideSlow is a named group with a second, slow subscriber of the same events.
var besideSlow = candidate{peer: "outbox", settings: "beside-slow", groups: groupNames(1), open: openOutboxWithSlow, scene: scene{work: typed}}

func openOutboxWithSlow(ctx context.Context, at setup) (system, error) {
	return outboxSystem{setup: at, hasSlow: true}.open(ctx)
}

func handleSlowly(context.Context, *outbox.Event) error {
	time.Sleep(slowCall)
	return nil
}

// BenchmarkBesideSlow measures the latency of a fast subscriber while a slow one falls behind.
func BenchmarkBesideSlow(b *testing.B) { takeTurnsAt(b, 1000, []candidate{typedNear[0], besideSlow}) }

// BenchmarkBesideSlowDrain measures a backlog from the fast subscriber's first call to its last.
func BenchmarkBesideSlowDrain(b *testing.B) {
	takeTurns(b, []candidate{typedNear[0], besideSlow}, func(b *testing.B, c candidate) {
		first, last := newLoadBehind(b, c, 0, typedBacklog).awaitBacklog(b, typedBacklog)
		b.ReportMetric(typedBacklog/last.Sub(first).Seconds(), "events/s")
	})
}
