package peers

import (
	"context"
	"errors"
	"strconv"
	"time"

	"github.com/jackc/pgx/v5"

	"github.com/outbox/outbox"
	"github.com/outbox/outbox/internal/lib/pause"
)

const (
	// bareTable and bareIndexes are the schema from the specification.
	bareTable = `CREATE TABLE IF NOT EXISTS outbox (
		id BIGSERIAL PRIMARY KEY, aggregate_type TEXT NOT NULL, aggregate_id UUID NOT NULL, event_type TEXT NOT NULL,
		payload JSONB NOT NULL, occurred_at TIMESTAMPTZ NOT NULL DEFAULT now(), published_at TIMESTAMPTZ,
		retry_count INTEGER NOT NULL DEFAULT 0 CHECK (retry_count >= 0), last_error TEXT, next_retry_at TIMESTAMPTZ);`
	bareIndexes = `
		CREATE INDEX IF NOT EXISTS unpublished ON outbox (id) WHERE published_at IS NULL;
		CREATE INDEX IF NOT EXISTS retry_due ON outbox (next_retry_at) WHERE published_at IS NULL AND next_retry_at IS NOT NULL;
		CREATE INDEX IF NOT EXISTS aggregate ON outbox (aggregate_type, aggregate_id, id);
		CREATE INDEX IF NOT EXISTS type_occurred ON outbox (event_type, occurred_at);`
	// The bare poller reads rarely and in large pages, to take few resources from the publishers.
	barePage     = 1000
	bareInterval = 100 * time.Millisecond
)

// bareSystem is the baseline for publishers: a plain INSERT, and one session that reads events and
// marks them as published. It misses an event that commits after a higher id was read.
type bareSystem struct{ address string }

func openBare(ctx context.Context, at setup) (system, error) {
	return bareSystem{at.address}, execOnce(ctx, at.address, bareTable+bareIndexes)
}

func (bareSystem) close() {}

const bareInsert = "INSERT INTO outbox (aggregate_type, aggregate_id, event_type, payload) VALUES ($1, $2, $3, $4)"

func barePayload(n int) string { return `{"version":1,"data":"` + tinyData(n) + `"}` }

func (bareSystem) publish(ctx context.Context, tx pgx.Tx, n int) error {
	m := outboxMessage(tiny, n)
	_, err := tx.Exec(ctx, bareInsert, m.AggregateType, [16]byte(m.AggregateID), m.EventType, barePayload(n))
	return err
}

func (bareSystem) queue(_ context.Context, batch *pgx.Batch, n int) error {
	m := outboxMessage(tiny, n)
	batch.Queue(bareInsert, m.AggregateType, [16]byte(m.AggregateID), m.EventType, barePayload(n))
	return nil
}

func (s bareSystem) publishMany(ctx context.Context, tx pgx.Tx, events []int) error {
	for _, n := range events {
		if err := s.publish(ctx, tx, n); err != nil {
			return err
		}
	}
	return nil
}

func (s bareSystem) start(ctx context.Context, handle handler) (stop func() error, err error) {
	conn, err := pgx.Connect(ctx, s.address)
	if err != nil {
		return nil, err
	}
	running, cancel := context.WithCancel(ctx)
	ended := make(chan error, 1)
	go func() { ended <- errors.Join(pollBarely(running, conn, handle), conn.Close(ctx)) }()
	return func() error { cancel(); return <-ended }, nil
}

func pollBarely(running context.Context, conn *pgx.Conn, handle handler) error {
	ctx := context.WithoutCancel(running)
	// Disable full scans, which a plan cached for the empty table would keep using. Like Outbox,
	// the poller does not wait for fsync when it marks events as published.
	_, err := conn.Exec(ctx, "SET enable_seqscan = off; SET enable_bitmapscan = off; SET synchronous_commit = off")
	var e outbox.Event
	for err == nil && running.Err() == nil {
		var ids []int64
		var data string
		rows, _ := conn.Query(ctx, `SELECT id, aggregate_type, aggregate_id, event_type, payload->>'data', occurred_at FROM outbox
			WHERE published_at IS NULL AND id > $1 ORDER BY id LIMIT $2`, e.ID, barePage)
		_, err = pgx.ForEachRow(rows, []any{&e.ID, &e.AggregateType, (*[16]byte)(&e.AggregateID), &e.Type, &data, &e.OccurredAt}, func() error {
			n, err := strconv.Atoi(data)
			if err != nil {
				return err
			}
			handle(n)
			ids = append(ids, e.ID)
			return nil
		})
		if err == nil && len(ids) > 0 {
			_, err = conn.Exec(ctx, "UPDATE outbox SET published_at = now() WHERE id = ANY ($1)", ids)
		}
		if len(ids) < barePage {
			_ = pause.For(running, bareInterval) // The loop condition handles cancellation.
		}
	}
	return err
}

func (bareSystem) anyPending() string {
	return "SELECT EXISTS (SELECT FROM outbox WHERE published_at IS NULL)"
}
