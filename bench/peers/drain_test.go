package peers

import (
	"sync/atomic"
	"testing"
	"time"

	"github.com/jackc/pgx/v5"
)

const (
	// drainEvents is the size of the backlog.
	drainEvents = 50_000
	// drainBatch is the number of events per transaction when the backlog is published.
	drainBatch = 1000
	// drainFor limits a measurement. A slower candidate is rated by the events handled until then.
	drainFor = 15 * time.Second
)

// BenchmarkDrain measures how fast a backlog is drained. See the package documentation.
func BenchmarkDrain(b *testing.B) { takeTurns(b, append(candidates(), namedGroup), measureDrain) }

func BenchmarkGroupsDrain(b *testing.B) { takeTurns(b, threeGroups, measureDrain) }

func measureDrain(b *testing.B, c candidate) {
	bed := newBed(b, c)
	bed.preload(b)
	var handled atomic.Int64
	// Consumers start one after another. With several groups, handlers wait until all have started.
	ready := make(chan struct{})
	began := make(chan time.Time, 1)
	stop := bed.consume(b, func(string) {
		if c.groups > 1 {
			<-ready
		}
		if handled.Add(1) == 1 {
			began <- time.Now()
		}
	})
	close(ready)
	var first time.Time
	select {
	case first = <-began:
	case <-time.After(waitTimeout):
		b.Fatal("no event has arrived")
	}
	deadline := first.Add(drainFor)
	for handled.Load() < int64(c.groups)*drainEvents && time.Now().Before(deadline) {
		time.Sleep(time.Millisecond)
	}
	done := int64(drainEvents)
	if !bed.waitNone(b, bed.anyPending(), deadline) {
		done = handled.Load() / int64(c.groups)
	}
	ours, isOurs := bed.system.(outboxSystem)
	if isOurs {
		// Outbox writes outcomes without waiting for fsync. This commit flushes them.
		if _, err := bed.pool.Exec(b.Context(), "SELECT pg_logical_emit_message(true, 'flush', '')"); err != nil {
			b.Fatal(err)
		}
	}
	b.ReportMetric(float64(done)/time.Since(first).Seconds(), "events/s")
	if isOurs && ours.named() {
		if !bed.waitNone(b, anyUnpublished, first.Add(waitTimeout)) {
			b.Fatal("events stay unpublished")
		}
		b.ReportMetric(drainEvents/time.Since(first).Seconds(), "published/s")
	}
	stop()
}

// preload publishes the backlog, and leaves the tables as on a server in regular use: statistics
// and hint bits are up to date, and the WAL is flushed.
func (d *bed) preload(b *testing.B) {
	b.Helper()
	for n := 0; n < drainEvents; n += drainBatch {
		data := make([]string, drainBatch)
		for i := range data {
			data[i] = payload(n + i)
		}
		err := pgx.BeginFunc(b.Context(), d.pool, func(tx pgx.Tx) error { return d.publishMany(b.Context(), tx, data) })
		if err != nil {
			b.Fatal(err)
		}
	}
	for _, sql := range []string{"VACUUM (ANALYZE)", "CHECKPOINT"} {
		if _, err := d.pool.Exec(b.Context(), sql); err != nil {
			b.Fatal(err)
		}
	}
}
