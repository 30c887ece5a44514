package bench

import (
	"context"
	"errors"
	"log/slog"
	"sync/atomic"
	"testing"
	"time"

	"github.com/jackc/pgx/v5/pgxpool"

	"github.com/outbox/outbox"
	"github.com/outbox/outbox/internal/lab/measure/stats"
	"github.com/outbox/outbox/internal/operate/status"
)

// doomedBacklog inserts $1 pending events, each of its own aggregate.
const doomedBacklog = `
	INSERT INTO events.outbox (aggregate_type, aggregate_id, event_type, payload)
	SELECT 'order', md5(n::text)::uuid, 'OrderPlaced',
		jsonb_build_object('version', 1, 'data', repeat('x', 298))
	FROM generate_series(1, $1) n`

// BenchmarkDeadLetters measures what many dead letters cost to record, and to keep.
func BenchmarkDeadLetters(b *testing.B) {
	skipIfShort(b)
	b.Run("named", func(b *testing.B) { measureDeadLetters(b, "bench") })
	b.Run("unnamed", func(b *testing.B) { measureDeadLetters(b, "") })
}

func measureDeadLetters(b *testing.B, group string) {
	pool := emptyDatabase(b)
	events := eventsOr(b, 100_000)
	_, err := pool.Exec(b.Context(), doomedBacklog, events)
	must(b, err)
	vacuum(b, pool)

	var calls atomic.Int64
	refuse := func(context.Context, *outbox.Event) error {
		calls.Add(1)
		return outbox.Undeliverable(errors.New("refused"))
	}
	w, err := outbox.NewWorker(outbox.Config{Pool: pool, Group: group, Log: outbox.SlogLogger(slog.DiscardHandler)})
	must(b, err)
	must(b, w.Subscribe("OrderPlaced", "refusing", outbox.HandlerFunc(refuse)))
	ctx, stop := context.WithCancel(b.Context())
	ended := make(chan error, 1)
	began := time.Now()
	go func() { ended <- w.Run(ctx) }()
	for calls.Load() < int64(events) || w.Health().InFlight > 0 {
		select {
		case err := <-ended:
			b.Fatalf("the worker has ended: %v", err)
		case <-time.After(10 * time.Millisecond):
		}
	}
	b.ReportMetric(time.Since(began).Seconds(), "record-s")

	var dead int
	must(b, pool.QueryRow(ctx, "SELECT count(*) FROM events.outbox_failures WHERE dead").Scan(&dead))
	if dead != events {
		b.Errorf("%d of %d events are dead letters", dead, events)
	}
	time.Sleep(5 * time.Second) // for published_at and the checkpoint
	vacuum(b, pool)
	b.ReportMetric(serverLoad(b, pool, 30*time.Second), "idle-server-%")
	b.ReportMetric(timeStatus(b, pool), "status-us")
	b.ReportMetric(0, "ns/op")
	stop()
	must(b, <-ended)
}

// vacuum leaves the tables as on a server in regular use, and the server without work.
func vacuum(b *testing.B, pool *pgxpool.Pool) {
	b.Helper()
	for _, sql := range []string{"VACUUM ANALYZE", "CHECKPOINT"} {
		_, err := pool.Exec(b.Context(), sql)
		must(b, err)
	}
}

// serverLoad returns the CPU time of all processes of a local server, in percent of one core.
func serverLoad(b *testing.B, pool *pgxpool.Pool, length time.Duration) float64 {
	b.Helper()
	var session int
	must(b, pool.QueryRow(b.Context(), "SELECT pg_backend_pid()").Scan(&session))
	postmaster := stat(b, session).parent
	before := cpuWithChildren(b, postmaster)
	time.Sleep(length)
	return 100 * (cpuWithChildren(b, postmaster) - before).Seconds() / length.Seconds()
}

// timeStatus returns the median time of `outbox status` on a new connection, in microseconds.
func timeStatus(b *testing.B, service *pgxpool.Pool) float64 {
	b.Helper()
	pool, err := pgxpool.NewWithConfig(b.Context(), service.Config())
	must(b, err)
	defer pool.Close()
	var times []float64
	for range 15 {
		pool.Reset()
		began := time.Now()
		_, err := status.Look(b.Context(), pool)
		must(b, err)
		times = append(times, float64(time.Since(began).Microseconds()))
	}
	return stats.Median(times)
}
