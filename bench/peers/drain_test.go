package peers

import (
	"fmt"
	"sync/atomic"
	"testing"
	"time"

	"github.com/jackc/pgx/v5"
)

const (
	// drainEvents is the size of a backlog of tiny events.
	drainEvents = 50_000
	// drainBatch is the number of events per transaction when the backlog is published.
	drainBatch = 1000
	// drainFor limits a measurement. A slower candidate is rated by the events handled until then.
	drainFor = 15 * time.Second
)

// BenchmarkDrain measures how fast a backlog is drained. See the package documentation.
func BenchmarkDrain(b *testing.B) { takeTurnsDraining(b, drainEvents, candidates()) }

func BenchmarkGroupsDrain(b *testing.B) { takeTurnsDraining(b, drainEvents, threeGroups) }

func takeTurnsDraining(b *testing.B, events int, all []candidate) {
	takeTurns(b, all, func(b *testing.B, c candidate) { drain(b, c, events).report(b) })
}

// drain publishes a backlog, and then consumes it in this process.
func drain(tb testing.TB, c candidate, events int) figures {
	tb.Helper()
	db := newBenchDB(tb, c)
	db.preload(tb, events)
	writes := c.scene.work == transactional
	var requests atomic.Int64
	if writes {
		at := c.setupAt(db.addressAt(tb, c.scene.roundTrip))
		at.migrated = true
		at.requests = &requests
		db = db.open(tb, c, at)
	}
	var handled atomic.Int64
	// Consumers start one after another. With several groups, handlers wait until all have started.
	ready := make(chan struct{})
	began := make(chan time.Time, 1)
	var lastCall atomic.Pointer[time.Time]
	stop := db.consume(tb, func(int) {
		if len(c.groups) > 1 {
			<-ready
		}
		calls := handled.Add(1)
		if calls == 1 {
			began <- time.Now()
		}
		if calls == int64(events) {
			lastCall.Store(new(time.Now()))
		}
	})
	close(ready)
	started := time.Now()
	requests.Store(0)
	var first time.Time
	select {
	case first = <-began:
	case <-time.After(waitTimeout):
		tb.Fatal("no event has arrived")
	}
	if writes && started.Before(first) {
		first = started // watermill-sql commits its first effect only after a whole batch.
	}
	deadline := first.Add(drainFor)
	for handled.Load() < int64(len(c.groups)*events) && time.Now().Before(deadline) {
		time.Sleep(time.Millisecond)
	}
	done := int64(events)
	if !db.waitNone(tb, db.anyPending(), deadline) {
		done = handled.Load() / int64(len(c.groups))
	}
	_, isOurs := db.system.(outboxSystem)
	if isOurs || c.peer == "floor" {
		db.flush(tb)
	}
	end := time.Now()
	if writes && lastCall.Load() != nil { // The last commit makes all effects durable.
		end = *lastCall.Load()
	}
	f := figures{"events/s": float64(done) / end.Sub(first).Seconds()}
	if writes {
		f["round-trips"] = float64(requests.Load()) / float64(done)
	}
	if isOurs {
		if !db.waitNone(tb, anyUnpublished, first.Add(waitTimeout)) {
			tb.Fatal("events stay unpublished")
		}
		f["published/s"] = float64(events) / time.Since(first).Seconds()
	}
	stop()
	if writes && done == int64(events) {
		db.checkLedger(tb, events)
	}
	return f
}

// flush makes outcomes durable that were written without waiting for fsync.
func (d *benchDB) flush(tb testing.TB) {
	tb.Helper()
	_, err := d.pool.Exec(tb.Context(), "SELECT pg_logical_emit_message(true, 'flush', '')")
	if err != nil {
		tb.Fatal(err)
	}
}

// checkLedger checks the rows that transactional handlers wrote.
func (d *benchDB) checkLedger(tb testing.TB, events int) {
	tb.Helper()
	wrong := fmt.Sprintf("SELECT count(*) <> %[1]d OR count(DISTINCT event) <> %[1]d FROM ledger", events)
	if !d.waitNone(tb, wrong, time.Now()) {
		tb.Error("the events have not taken effect exactly once")
	}
}

// preload publishes the backlog, and leaves the tables as on a server in regular use: statistics
// and hint bits are up to date, and the WAL is flushed.
func (d *benchDB) preload(tb testing.TB, events int) {
	tb.Helper()
	for n := 0; n < events; n += drainBatch {
		batch := numbers(n, min(n+drainBatch, events))
		err := pgx.BeginFunc(tb.Context(), d.pool, func(tx pgx.Tx) error { return d.publishMany(tb.Context(), tx, batch) })
		if err != nil {
			tb.Fatal(err)
		}
	}
	for _, sql := range []string{"VACUUM (ANALYZE)", "CHECKPOINT"} {
		if _, err := d.pool.Exec(tb.Context(), sql); err != nil {
			tb.Fatal(err)
		}
	}
}

// numbers returns the events from first up to, but not including, end.
func numbers(first, end int) (events []int) {
	for n := first; n < end; n++ {
		events = append(events, n)
	}
	return events
}
