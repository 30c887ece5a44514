package bench

import (
	"context"
	"testing"

	"github.com/jackc/pgx/v5/pgxpool"

	"github.com/outbox/outbox"
	"github.com/outbox/outbox/internal/tempdb/aged"
)

// today adds the newest events to the history of package aged, whose payloads are tiny.
const today = `
	INSERT INTO events.outbox (aggregate_type, aggregate_id, event_type, payload)
	SELECT 'scan', md5(n::text)::uuid, 'order.paid', '{}' FROM generate_series(1, 2000) n;

	INSERT INTO events.outbox (aggregate_type, aggregate_id, event_type, payload)
	SELECT 'order', events.aggregate_id('order', n / 5), 'order.placed', jsonb_build_object(
		'version', 1,
		'metadata', jsonb_build_object('correlation_id', 'req-' || n, 'aggregate_key', (n / 5)::text),
		'data', jsonb_build_object('customer_id', n % 5000, 'currency', 'EUR', 'note', repeat(md5(n::text), 8),
			'items', jsonb_build_array(jsonb_build_object('sku', 'A'), jsonb_build_object('sku', 'B'))))
	FROM generate_series(1, 100000) n`

// incident runs after the workers have stopped. It adds retries for mail, a backlog and scheduled
// events. The large payloads are only written here, so that the workers need not read them.
const incident = `
	-- Payloads of 1 MB that take 12 kB on disk. They are compressed once, and then copied.
	CREATE TEMPORARY TABLE large ON COMMIT DROP AS
	SELECT jsonb_build_object('version', 1, 'data', jsonb_build_object('text', repeat('scanned ', 125000))) AS payload;
	UPDATE events.outbox SET payload = large.payload FROM large WHERE aggregate_type = 'scan';

	INSERT INTO events.outbox_owed (outbox_id, subscriber, aggregate_type, aggregate_id, onward, retry_count, last_error, next_retry_at)
	SELECT id, 'mail', aggregate_type, aggregate_id, false, 1, '503', now() + interval '1 hour'
	FROM events.outbox ORDER BY id DESC LIMIT 5000;

	SELECT count(events.publish('order', n, 'order.paid')) FROM generate_series(19500, 21500) n;
	SELECT count(events.schedule('remind/' || n, now() + interval '1 day', 'order', n, 'order.paid')) FROM generate_series(1, 10000) n`

// agedInTrouble returns an outbox with a history of about the given number of events.
func agedInTrouble(b *testing.B, events int) *pgxpool.Pool {
	b.Helper()
	ctx := b.Context()
	pool := emptyDatabase(b)
	if err := aged.Fill(ctx, pool, events, aged.Subscribers); err != nil {
		b.Fatal(err)
	}
	exec := func(sql string) {
		if _, err := pool.Exec(ctx, sql); err != nil {
			b.Fatal(err)
		}
	}
	exec(today)
	for _, group := range aged.Groups {
		if err := drainGroup(ctx, pool, group); err != nil {
			b.Fatal(err)
		}
	}
	exec(incident)
	exec("VACUUM ANALYZE")
	return pool
}

// drainGroup delivers the pending events to a group of package aged, which writes its checkpoints.
func drainGroup(ctx context.Context, pool *pgxpool.Pool, group string) error {
	w, err := outbox.NewWorker(outbox.Config{Pool: pool, Group: group})
	if err != nil {
		return err
	}
	accept := outbox.HandlerFunc(func(context.Context, *outbox.Event) error { return nil })
	for _, s := range aged.Subscribers {
		if s.Group != group {
			continue
		}
		if err := w.Subscribe(s.Type, s.Name, accept); err != nil {
			return err
		}
	}
	_, err = w.Drain(ctx)
	return err
}
