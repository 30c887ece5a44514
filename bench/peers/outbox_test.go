package peers

import (
	"context"
	"encoding/binary"
	"fmt"
	"runtime/pprof"
	"sync"

	"github.com/google/uuid"
	"github.com/jackc/pgx/v5"
	"github.com/jackc/pgx/v5/pgxpool"

	outbox "github.com/outbox/outbox"
	"github.com/outbox/outbox/migrations"
)

// aggregates is the number of aggregates over which the events are spread, round-robin.
const aggregates = 1000

// outboxSystem is Outbox with its default settings, which need no tuning.
type outboxSystem struct {
	setup
	pool *pgxpool.Pool // the service's pool, which only transactional handlers and guests need
	// sharesTx selects TypedTxBatch instead of TypedTx.
	sharesTx bool
	// hasSlow adds a slow subscriber, whose calls are not measured.
	hasSlow  bool
	observer outbox.Observer
}

func openOutboxSharing(ctx context.Context, at setup) (system, error) {
	return outboxSystem{setup: at, sharesTx: true}.open(ctx)
}

func openOutbox(ctx context.Context, at setup) (system, error) {
	return outboxSystem{setup: at}.open(ctx)
}

func (s outboxSystem) open(ctx context.Context) (_ system, err error) {
	if s.work == transactional || s.service != nil {
		s.pool, err = s.newPool(ctx, s.poolSize)
	}
	if err == nil && !s.migrated {
		err = s.migrate(ctx)
	}
	if err != nil {
		s.close()
		return nil, err
	}
	return s, nil
}

func (s outboxSystem) migrate(ctx context.Context) error {
	err := migrations.Apply(ctx, s.address)
	if err != nil || s.groups[0] == "" {
		return err
	}
	// Register the groups now: a group only receives events published after its first start.
	stop, err := s.start(ctx, func(int) {})
	if err != nil {
		return err
	}
	return stop()
}

func (s outboxSystem) close() {
	if s.pool != nil {
		s.pool.Close()
	}
}

func aggregateID(n int) uuid.UUID {
	id := uuid.UUID{15: 1} // Publish rejects the nil UUID.
	binary.BigEndian.PutUint16(id[:], uint16(n%aggregates))
	return id
}

// message returns event n with its type.
func (s outboxSystem) message(n int) outbox.Message {
	m := outboxMessage(s.work, n)
	m.EventType = numbered(m.EventType, s.typeOf(n))
	return m
}

func outboxMessage(work workload, n int) outbox.Message {
	m := outbox.Message{AggregateType: "order", AggregateID: aggregateID(n), EventType: "OrderPlaced"}
	if work == tiny {
		m.Data = tinyData(n)
	} else {
		m.Data = newOrder(n)
	}
	return m
}

func (s outboxSystem) publish(ctx context.Context, tx pgx.Tx, n int) error {
	_, err := outbox.Publish(ctx, tx, s.message(n))
	return err
}

func (s outboxSystem) queue(ctx context.Context, batch *pgx.Batch, n int) error {
	return outbox.Queue(ctx, batch, s.message(n))
}

// addDeadLetters gives every tenth aggregate a dead letter.
const addDeadLetters = `
	INSERT INTO events.outbox (aggregate_type, aggregate_id, event_type, payload, retry_count, last_error, next_retry_at)
	SELECT 'order', (lpad(to_hex(n), 4, '0') || lpad('1', 28, '0'))::uuid, 'OrderPlaced', '{}', 10, 'refused', 'infinity'
	FROM generate_series(0, 999, 10) n`

func (s outboxSystem) publishMany(ctx context.Context, tx pgx.Tx, events []int) error {
	messages := make([]outbox.Message, len(events))
	for i, n := range events {
		messages[i] = s.message(n)
	}
	_, err := outbox.PublishBatch(ctx, tx, messages)
	return err
}

func (s outboxSystem) start(ctx context.Context, handle handler) (stop func() error, err error) {
	return startEach(s.groups, func(group string) (func() error, error) { return s.startWorker(ctx, group, handle) })
}

func (s outboxSystem) startWorker(ctx context.Context, group string, handle handler) (stop func() error, err error) {
	config := outbox.Config{Pool: s.pool, Group: group, Observer: s.observer}
	if s.pool == nil {
		config.DatabaseURL = s.address
	}
	var uncommitted sync.Map     // the numbers of events, by id
	if s.work == transactional { // The commit comes after the handler's function has returned.
		config.Observer.Called = func(c outbox.Call) {
			n, called := uncommitted.LoadAndDelete(c.Event.ID)
			if called && c.Result == outbox.ResultDelivered {
				handle(n.(int))
			}
		}
	}
	w, err := outbox.NewWorker(config)
	if err != nil {
		return nil, err
	}
	for i := range s.types {
		name := numbered("bench"+group, i) // Equal names would look like a renamed group.
		err = s.subscribe(w, i, name, handle, &uncommitted)
		if err != nil {
			return nil, err
		}
	}
	if s.hasSlow {
		err = w.Subscribe("OrderPlaced", "slow", outbox.HandlerFunc(handleSlowly))
		if err != nil {
			return nil, err
		}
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

func (s outboxSystem) subscribe(w *outbox.Worker, subscriber int, name string, handle handler, uncommitted *sync.Map) error {
	eventType := numbered("OrderPlaced", s.subscribedType(subscriber))
	switch s.work {
	case typed:
		return w.Subscribe(eventType, name, outbox.Typed(func(ctx context.Context, _ *outbox.Event, o order) error {
			if s.service != nil {
				return s.service.call(ctx, subscriber)
			}
			handle(o.N)
			return nil
		}))
	case transactional:
		book := func(ctx context.Context, tx pgx.Tx, e *outbox.Event, o order) error {
			uncommitted.Store(e.ID, o.N)
			_, err := tx.Exec(ctx, insertEffect, o.N)
			return err
		}
		definition, canShare := any(outbox.Define[order](eventType, "order")).(sharingDefinition)
		if s.sharesTx && canShare {
			return definition.SubscribeTxBatch(w, name, s.pool, book)
		}
		return w.Subscribe(eventType, name, outbox.TypedTx(s.pool, book))
	}
	return w.Subscribe(outbox.AnyType, name, outbox.HandlerFunc(func(_ context.Context, e *outbox.Event) error {
		n, err := tiny.decode(e.Data)
		if err == nil {
			handle(n)
		}
		return err
	}))
}

// sharingDefinition lets this package compile with an older commit, which then uses TypedTx.
type sharingDefinition interface {
	SubscribeTxBatch(*outbox.Worker, string, *pgxpool.Pool, func(context.Context, pgx.Tx, *outbox.Event, order) error, ...outbox.SubscribeOption) error
}

// anyUnpublished uses max(id) to scan backwards, where it finds an unpublished event immediately.
const anyUnpublished = "SELECT max(id) IS NOT NULL FROM events.outbox WHERE published_at IS NULL"

// anyCheckpointBehind reports whether a checkpoint still includes the newest event.
const anyCheckpointBehind = `SELECT EXISTS (SELECT FROM events.outbox_subscriber
	WHERE events.outbox_checkpoint(name) @> (SELECT max(id) FROM events.outbox))`

// anyPending checks events.outbox_mark, because published_at is only set later.
func (s outboxSystem) anyPending() string {
	return `SELECT EXISTS (SELECT FROM events.outbox_subscriber s, events.outbox_unmarked(s.name, 1, 9223372036854775807, 100) u
		WHERE (SELECT min(id) FROM events.outbox WHERE id >= u.first_id) <= u.last_id)`
}
