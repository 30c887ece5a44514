package poller

import (
	"context"
	"sync/atomic"
	"testing"

	"github.com/outbox/outbox/event"
	"github.com/outbox/outbox/internal/lab/testrig/pgtest"
)

// Each payload fills a page's whole byte budget, but compresses to a hundredth of that on disk. The
// limit on memory must apply to the uncompressed size.
func TestCompressedPayloadsKeepToTheBound(t *testing.T) {
	t.Parallel()
	const (
		events = 30
		page   = 1 << 20
	)
	for name, columns := range map[string]string{
		"new events":            "gen_random_uuid(), NULL",
		"retries":               "gen_random_uuid(), now()",
		"events behind a retry": "md5('')::uuid, CASE i WHEN 1 THEN now() END",
	} {
		t.Run(name, func(t *testing.T) {
			t.Parallel()
			db := pgtest.Database(t)
			db.Exec(t, `INSERT INTO events.outbox (aggregate_id, next_retry_at, aggregate_type, event_type, payload)
				SELECT `+columns+`, 'order', 'Placed', jsonb_build_object('data', repeat('x', 1 << 20)) FROM generate_series(1, 30) i`)
			var b *bundle
			var tooMany atomic.Int64
			b = prepare(t, db, func(context.Context, *event.Event) error {
				if n := b.Stats().InFlight; n > 5 { // The limit is four pages plus one event.
					tooMany.Store(int64(n))
				}
				return nil
			}, func(c *Config) {
				c.MaxBatchBytes = page
				// The limit has an allowance for each row of a page, which payloads can use too.
				// With the default of 1,000 rows, that is room for two more of these events.
				c.MaxBatchSize = 2 * events
			})
			b.adoptOutcomes()
			b.run()
			b.waitRows(events, delivered)
			if n := tooMany.Load(); n > 0 || len(b.seen()) != events {
				t.Errorf("%d events were in memory at once, %d were handled", n, len(b.seen()))
			}
		})
	}
}
