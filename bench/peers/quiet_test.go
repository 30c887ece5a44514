package peers

import (
	"context"
	"log"
	"testing"
	"time"

	outbox "github.com/outbox/outbox"
	"github.com/outbox/outbox/internal/lib/groups"
	"github.com/outbox/outbox/internal/operate/actions"
)

// pausedBacklog is the number of events that wait for the paused subscriber.
const pausedBacklog = 5000

// The workers that have nothing to deliver.
var (
	quietIdle   = namedGroup.in("idle", scene{work: typed, types: 20})
	quietPaused = candidate{
		peer: "outbox", settings: "paused", groups: namedGroup.groups, open: openOutboxSampling,
		scene: scene{work: typed, types: 20, paused: true},
	}
)

// openOutboxSampling opens a worker that counts its backlog, as it does for package metrics.
func openOutboxSampling(ctx context.Context, at setup) (system, error) {
	sampled := func(_ outbox.Backlog, err error) {
		if err != nil {
			log.Fatalf("count the backlog: %v", err)
		}
	}
	return outboxSystem{setup: at, observer: outbox.Observer{Sampled: sampled}}.open(ctx)
}

func BenchmarkQuiet(b *testing.B) {
	b.Run("idle", func(b *testing.B) { measureQuiet(b, quietIdle, 0) })
	b.Run("paused", func(b *testing.B) { measureQuiet(b, quietPaused, pausedBacklog) })
}

func measureQuiet(b *testing.B, c candidate, backlog int) {
	takeTurns(b, []candidate{c}, func(b *testing.B, c candidate) {
		l := newLoadBehind(b, c, 1, backlog)
		time.Sleep(idleAfter + checkpointRound)
		l.idle(b, *length).report(b)
		l.collect(b)
		if len(l.handled) > 0 {
			b.Fatalf("%d events were delivered, want none", len(l.handled))
		}
	})
}

// pauseFirst pauses Outbox's first subscriber, and makes the load publish only its event type.
func (l *load) pauseFirst(tb testing.TB) {
	tb.Helper()
	group := l.groups[0]
	_, err := actions.Pause(tb.Context(), l.pool, groups.Stored(group, "bench"+group), actions.Order{By: "bench"})
	if err != nil {
		tb.Fatal(err)
	}
	publisher := l.system.(outboxSystem)
	publisher.types = 1
	l.system = publisher
}
