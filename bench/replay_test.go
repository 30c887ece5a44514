package bench

import (
	"context"
	"sync/atomic"
	"testing"
	"time"

	"github.com/jackc/pgx/v5"
	"github.com/jackc/pgx/v5/pgxpool"

	"github.com/outbox/outbox"
	"github.com/outbox/outbox/internal/operate/actions"
)

// replayHistory inserts $1 published events of 1,000 aggregates.
const replayHistory = `
	INSERT INTO events.outbox (aggregate_type, aggregate_id, event_type, payload, published_at)
	SELECT 'order', md5((n % 1000)::text)::uuid, 'OrderPlaced',
		jsonb_build_object('version', 1, 'data', repeat('x', 298)), now()
	FROM generate_series(1, $1) n`

// BenchmarkReplay measures a replay to the two kinds of handler whose rate depends on batches.
func BenchmarkReplay(b *testing.B) {
	skipIfShort(b)
	b.Run("redis", func(b *testing.B) {
		route, err := opener(b, "redis")()
		must(b, err)
		defer route.Close()
		sink := &countedBatches{BatchHandler: route.Sink.(outbox.BatchHandler)}
		events := timeReplay(b, emptyDatabase(b), 50_000, sink)
		b.ReportMetric(events/float64(sink.calls.Load()), "events/batch")
	})
	b.Run("tx", func(b *testing.B) {
		pool := emptyDatabase(b)
		_, err := pool.Exec(b.Context(), "CREATE TABLE ledger (id bigint PRIMARY KEY, tx bigint DEFAULT txid_current())")
		must(b, err)
		book := func(ctx context.Context, tx pgx.Tx, e *outbox.Event, _ string) error {
			_, err := tx.Exec(ctx, "INSERT INTO ledger (id) VALUES ($1)", e.ID)
			return err
		}
		events := timeReplay(b, pool, 20_000, outbox.TypedTxBatch(pool, book))
		var transactions float64
		must(b, pool.QueryRow(b.Context(), "SELECT count(DISTINCT tx) FROM ledger").Scan(&transactions))
		b.ReportMetric(events/transactions, "events/batch")
	})
}

// countedBatches counts the batches that a handler gets.
type countedBatches struct {
	outbox.BatchHandler
	calls atomic.Int64
}

func (h *countedBatches) HandleBatch(ctx context.Context, events []*outbox.Event) error {
	h.calls.Add(1)
	return h.BatchHandler.HandleBatch(ctx, events)
}

// timeReplay replays a history to a new subscriber, and reports the rate. It returns the number of
// events.
func timeReplay(b *testing.B, pool *pgxpool.Pool, history int, handler outbox.Handler) (events float64) {
	b.Helper()
	ctx := b.Context()
	_, err := pool.Exec(ctx, replayHistory, eventsOr(b, history))
	must(b, err)
	_, err = pool.Exec(ctx, "VACUUM ANALYZE events.outbox")
	must(b, err)
	drain := func() {
		w, err := outbox.NewWorker(outbox.Config{Pool: pool, Group: "bench"})
		must(b, err)
		must(b, w.Subscribe("OrderPlaced", "replayed", handler))
		_, err = w.Drain(ctx)
		must(b, err)
	}
	drain() // registers the subscriber
	replayed, err := actions.Replay(ctx, pool, "bench/replayed", actions.ReplayOptions{Since: time.Unix(0, 0)})
	must(b, err)

	began := time.Now()
	drain()
	took := time.Since(began)

	var left int
	must(b, pool.QueryRow(ctx, "SELECT count(*) FROM events.outbox_owed").Scan(&left))
	if left > 0 {
		b.Fatalf("%d events were not delivered", left)
	}
	events = float64(replayed.Events)
	b.ReportMetric(events/took.Seconds(), "events/s")
	b.ReportMetric(0, "ns/op")
	return events
}
