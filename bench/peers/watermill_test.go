package peers

import (
	"context"
	stdsql "database/sql"
	"errors"
	"fmt"
	"log/slog"
	"os"
	"strings"
	"time"

	"github.com/ThreeDotsLabs/watermill"
	"github.com/ThreeDotsLabs/watermill-sql/v4/pkg/sql"
	"github.com/ThreeDotsLabs/watermill/message"
	"github.com/jackc/pgx/v5"
	"github.com/jackc/pgx/v5/pgxpool"
)

// watermillSettings holds the settings that affect the speed of watermill-sql.
type watermillSettings struct {
	pollInterval time.Duration  // 0: the default
	ackDeadline  *time.Duration // nil: the default
	batchSize    int            // 0: the default
}

var (
	// watermillDefaults polls once a second, reads batches of 100, and allows 30 s to acknowledge
	// each message:
	// https://pkg.go.dev/github.com/ThreeDotsLabs/watermill-sql/v4/pkg/sql#SubscriberConfig and
	// #DefaultPostgreSQLSchema.
	watermillDefaults = watermillSettings{}

	// watermillTuned follows the advice on the same pages. PollInterval determines the latency, and
	// the library's own tests use 1 ms (pkg/sql/pubsub_test.go). A small SubscribeBatchSize "may
	// have a negative impact on performance", and a large one redelivers more after a crash. 5,000
	// matches River's completion batch. AckDeadline 0 saves a timer per message, and is safe with a
	// handler that always acknowledges.
	watermillTuned = watermillSettings{
		pollInterval: time.Millisecond,
		ackDeadline:  new(time.Duration),
		batchSize:    5000,
	}

	// watermillRarePolls is for 20 topics, each of which polls by itself. Together they poll at
	// most as often as one topic of watermillTuned.
	watermillRarePolls = watermillSettings{
		pollInterval: 20 * watermillTuned.pollInterval,
		ackDeadline:  watermillTuned.ackDeadline,
		batchSize:    watermillTuned.batchSize,
	}
)

// watermillSystem receives messages from the subscriber's channel without a Router, which would
// only add to the work.
type watermillSystem struct {
	setup
	settings watermillSettings
	pool     *pgxpool.Pool
	schema   sql.SchemaAdapter
	topics   []string // one for each event type
}

func (s watermillSettings) open(ctx context.Context, at setup) (system, error) {
	pool, err := at.newPool(ctx, int32((3+at.types)*len(at.groups)))
	if err != nil {
		return nil, err
	}
	system := &watermillSystem{setup: at, settings: s, pool: pool, schema: s.schema()}
	for i := range at.types {
		system.topics = append(system.topics, numbered("events", i))
	}
	if at.migrated {
		return system, nil
	}
	for _, group := range at.groups {
		subscriber, err := s.newSubscriber(sql.BeginnerFromPgx(pool), group)
		for i := 0; err == nil && i < at.types; i++ {
			err = subscriber.SubscribeInitialize(system.topics[i])
		}
		if err != nil {
			pool.Close()
			return nil, err
		}
	}
	return system, nil
}

func (s watermillSettings) newSubscriber(db sql.Beginner, group string) (*sql.Subscriber, error) {
	return sql.NewSubscriber(db, sql.SubscriberConfig{
		ConsumerGroup:  group,
		PollInterval:   s.pollInterval,
		AckDeadline:    s.ackDeadline,
		SchemaAdapter:  s.schema(),
		OffsetsAdapter: sql.DefaultPostgreSQLOffsetsAdapter{},
	}, watermill.NewSlogLogger(slog.New(slog.NewTextHandler(os.Stderr, &slog.HandlerOptions{Level: slog.LevelError}))))
}

func (s watermillSettings) schema() sql.SchemaAdapter {
	return sql.DefaultPostgreSQLSchema{SubscribeBatchSize: s.batchSize}
}

func (s *watermillSystem) close() { s.pool.Close() }

func (s *watermillSystem) publish(ctx context.Context, tx pgx.Tx, n int) error {
	return s.publishMany(ctx, tx, []int{n})
}

// publishMany makes a publisher for the transaction: "you have to create one publisher for each
// transaction" (https://watermill.io/pubsubs/sql).
func (s *watermillSystem) publishMany(ctx context.Context, tx pgx.Tx, events []int) error {
	publisher, err := sql.NewPublisher(sql.TxFromPgx(tx), sql.PublisherConfig{SchemaAdapter: s.schema}, nil)
	if err != nil {
		return err
	}
	byType := make([][]*message.Message, s.types)
	for _, n := range events {
		text, err := s.work.encode(n)
		if err != nil {
			return err
		}
		i := s.typeOf(n)
		byType[i] = append(byType[i], message.NewMessageWithContext(ctx, watermill.NewUUID(), text))
	}
	for i, messages := range byType {
		if len(messages) > 0 {
			err = errors.Join(err, publisher.Publish(s.topics[i], messages...))
		}
	}
	return err
}

func (s *watermillSystem) start(ctx context.Context, handle handler) (stop func() error, err error) {
	return startEach(s.groups, func(group string) (func() error, error) {
		return startEach(s.topics, func(topic string) (func() error, error) { return s.subscribe(ctx, group, topic, handle) })
	})
}

func (s *watermillSystem) subscribe(ctx context.Context, group, topic string, handle handler) (stop func() error, err error) {
	db := sql.BeginnerFromPgx(s.pool)
	if s.work == transactional {
		db = effectBeginner{db, handle}
	}
	subscriber, err := s.settings.newSubscriber(db, group)
	if err != nil {
		return nil, err
	}
	messages, err := subscriber.Subscribe(ctx, topic)
	if err != nil {
		return nil, err
	}
	ended := make(chan error, 1)
	go func() {
		var failed error
		for m := range messages {
			failed = errors.Join(failed, s.receive(m, handle))
			m.Ack()
		}
		ended <- failed
	}()
	return func() error {
		err := subscriber.Close()
		return errors.Join(err, <-ended)
	}, nil
}

// receive handles a message. A transactional handler writes in the transaction that stores the
// offset, so all effects of a batch commit together.
func (s *watermillSystem) receive(m *message.Message, handle handler) error {
	n, err := s.work.decode(m.Payload)
	if err != nil {
		return fmt.Errorf("decode: %w", err)
	}
	if s.work != transactional {
		handle(n)
		return nil
	}
	s.begin()
	tx, _ := sql.TxFromContext(m.Context())
	batch := tx.(*effectTx)
	batch.events = append(batch.events, n)
	_, err = batch.ExecContext(m.Context(), insertEffect, n)
	return err
}

// effectBeginner begins transactions that call handle for their events after the commit.
type effectBeginner struct {
	sql.Beginner
	handle handler
}

func (b effectBeginner) BeginTx(ctx context.Context, options *stdsql.TxOptions) (sql.Tx, error) {
	tx, err := b.Beginner.BeginTx(ctx, options)
	return &effectTx{Tx: tx, handle: b.handle}, err
}

type effectTx struct {
	sql.Tx
	handle handler
	events []int
}

func (tx *effectTx) Commit() error {
	err := tx.Tx.Commit()
	if err != nil {
		return err
	}
	for _, n := range tx.events {
		tx.handle(n)
	}
	return nil
}

func (s *watermillSystem) anyPending() string {
	const inTopic = `EXISTS (SELECT FROM watermill_offsets_%[1]s,
		(SELECT transaction_id, "offset" FROM watermill_%[1]s ORDER BY 1 DESC, 2 DESC LIMIT 1) newest
		WHERE (transaction_id, "offset") > (last_processed_transaction_id, offset_acked))`
	var conditions []string
	for _, topic := range s.topics {
		conditions = append(conditions, fmt.Sprintf(inTopic, topic))
	}
	return "SELECT " + strings.Join(conditions, " OR ")
}
