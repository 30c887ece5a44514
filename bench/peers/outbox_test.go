package peers

import (
	"context"
	"encoding/binary"
	"encoding/json"
	"fmt"
	"runtime/pprof"

	"github.com/google/uuid"
	"github.com/jackc/pgx/v5"

	outbox "github.com/outbox/outbox"
	"github.com/outbox/outbox/migrations"
)

// aggregates is the number of aggregates over which the events are spread, round-robin.
const aggregates = 1000

// outboxSystem is Outbox with its default settings, which need no tuning.
type outboxSystem struct {
	address string
	groups  []string // either only the unnamed (default) group, or named groups
}

func openOutbox(groups ...string) opener {
	return func(ctx context.Context, address string) (system, error) {
		s := outboxSystem{address, groups}
		if err := migrations.Apply(ctx, address); err != nil || !s.named() {
			return s, err
		}
		// Register the groups now: a group only receives events published after its first start.
		stop, err := s.start(ctx, func(string) {})
		if err != nil {
			return nil, err
		}
		return s, stop()
	}
}

func (s outboxSystem) named() bool { return s.groups[0] != "" }

func (outboxSystem) close() {}

func outboxMessage(data string) outbox.Message {
	id := uuid.UUID{15: 1} // Publish rejects the nil UUID.
	binary.BigEndian.PutUint16(id[:], uint16(number(data)%aggregates))
	return outbox.Message{AggregateType: "order", AggregateID: id, EventType: "OrderPlaced", Data: data}
}

func (outboxSystem) publish(ctx context.Context, tx pgx.Tx, data string) error {
	_, err := outbox.Publish(ctx, tx, outboxMessage(data))
	return err
}

func (outboxSystem) queue(ctx context.Context, batch *pgx.Batch, data string) error {
	return outbox.Queue(ctx, batch, outboxMessage(data))
}

// addDeadLetters gives every tenth aggregate a dead letter.
const addDeadLetters = `
	INSERT INTO events.outbox (aggregate_type, aggregate_id, event_type, payload, retry_count, last_error, next_retry_at)
	SELECT 'order', (lpad(to_hex(n), 4, '0') || lpad('1', 28, '0'))::uuid, 'OrderPlaced', '{}', 10, 'refused', 'infinity'
	FROM generate_series(0, 999, 10) n`

func (outboxSystem) publishMany(ctx context.Context, tx pgx.Tx, data []string) error {
	messages := make([]outbox.Message, len(data))
	for i, d := range data {
		messages[i] = outboxMessage(d)
	}
	_, err := outbox.PublishBatch(ctx, tx, messages)
	return err
}

func (s outboxSystem) start(ctx context.Context, handle handler) (stop func() error, err error) {
	return startGroups(s.groups, func(group string) (func() error, error) { return s.startWorker(ctx, group, handle) })
}

func (s outboxSystem) startWorker(ctx context.Context, group string, handle handler) (stop func() error, err error) {
	w, err := outbox.NewWorker(outbox.Config{DatabaseURL: s.address, Group: group})
	if err != nil {
		return nil, err
	}
	err = w.Subscribe(outbox.AnyType, "bench", outbox.HandlerFunc(func(_ context.Context, e *outbox.Event) error {
		var data string
		if err := json.Unmarshal(e.Data, &data); err != nil {
			return fmt.Errorf("decode: %w", err)
		}
		handle(data)
		return nil
	}))
	if err != nil {
		return nil, err
	}
	ctx, cancel := context.WithCancel(ctx)
	ended := make(chan error, 1)
	go pprof.Do(ctx, pprof.Labels("side", "outbox"), func(ctx context.Context) { ended <- w.Run(ctx) })
	select {
	case <-w.Ready():
		return func() error { cancel(); return <-ended }, nil
	case err := <-ended:
		cancel()
		return nil, fmt.Errorf("the worker has ended: %w", err)
	}
}

// anyUnpublished uses max(id) to scan backwards, where it finds an unpublished event immediately.
const anyUnpublished = "SELECT max(id) IS NOT NULL FROM events.outbox WHERE published_at IS NULL"

// anyPending checks events.outbox_mark for named groups, because published_at is only set later.
func (s outboxSystem) anyPending() string {
	if !s.named() {
		return anyUnpublished
	}
	return `SELECT EXISTS (SELECT FROM events.outbox_subscriber s, events.outbox_unmarked(s.name, 1, 9223372036854775807, 100) u
		WHERE (SELECT min(id) FROM events.outbox WHERE id >= u.first_id) <= u.last_id)`
}
