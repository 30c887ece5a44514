package peers

import (
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"log/slog"
	"os"
	"time"

	"github.com/ThreeDotsLabs/watermill"
	"github.com/ThreeDotsLabs/watermill-sql/v4/pkg/sql"
	"github.com/ThreeDotsLabs/watermill/message"
	"github.com/jackc/pgx/v5"
	"github.com/jackc/pgx/v5/pgxpool"
)

// topic is where the events are published.
const topic = "events"

// watermillSettings holds the settings that affect the speed of watermill-sql.
type watermillSettings struct {
	pollInterval time.Duration  // 0: the default
	ackDeadline  *time.Duration // nil: the default
	batchSize    int            // 0: the default
	queue        bool           // whether to use the queue schema instead of offsets
	timer        time.Duration  // see candidate.timer
}

var (
	// watermillDefaults polls once a second, reads batches of 100, and allows 30 s to acknowledge
	// each message:
	// https://pkg.go.dev/github.com/ThreeDotsLabs/watermill-sql/v4/pkg/sql#SubscriberConfig and
	// #DefaultPostgreSQLSchema.
	watermillDefaults = watermillSettings{timer: time.Second}

	// watermillTuned follows the advice on the same pages. PollInterval determines the latency, and
	// the library's own tests use 1 ms (pkg/sql/pubsub_test.go). A small SubscribeBatchSize "may
	// have a negative impact on performance", and a large one redelivers more after a crash. 5,000
	// matches River's completion batch. AckDeadline 0 saves a timer per message, and is safe with a
	// handler that always acknowledges.
	watermillTuned = watermillSettings{
		pollInterval: time.Millisecond,
		ackDeadline:  new(time.Duration),
		batchSize:    5000,
		timer:        time.Millisecond,
	}

	// watermillTunedQueue is watermillTuned with the queue schema, which acknowledges each row. It
	// deletes acknowledged rows, because every poll would otherwise scan them:
	// https://pkg.go.dev/github.com/ThreeDotsLabs/watermill-sql/v4/pkg/sql#PostgreSQLQueueSchema
	// and #PostgreSQLQueueOffsetsAdapter.
	watermillTunedQueue = watermillSettings{
		pollInterval: time.Millisecond,
		ackDeadline:  new(time.Duration),
		batchSize:    5000,
		queue:        true,
		timer:        time.Millisecond,
	}
)

// watermillSystem receives messages from the subscriber's channel without a Router, which would
// only add to the work.
type watermillSystem struct {
	settings    watermillSettings
	pool        *pgxpool.Pool
	schema      sql.SchemaAdapter
	subscribers []*sql.Subscriber // one for each consumer group
}

func (s watermillSettings) open(groups ...string) opener {
	return func(ctx context.Context, address string) (system, error) {
		pool, err := newPool(ctx, address, int32(4*len(groups)))
		if err != nil {
			return nil, err
		}
		schema, offsets := s.adapters()
		system := &watermillSystem{settings: s, pool: pool, schema: schema}
		for _, group := range groups {
			subscriber, err := sql.NewSubscriber(sql.BeginnerFromPgx(pool), sql.SubscriberConfig{
				ConsumerGroup:  group,
				PollInterval:   s.pollInterval,
				AckDeadline:    s.ackDeadline,
				SchemaAdapter:  schema,
				OffsetsAdapter: offsets,
			}, watermill.NewSlogLogger(slog.New(slog.NewTextHandler(os.Stderr, &slog.HandlerOptions{Level: slog.LevelError}))))
			if err == nil {
				err = subscriber.SubscribeInitialize(topic)
			}
			if err != nil {
				pool.Close()
				return nil, err
			}
			system.subscribers = append(system.subscribers, subscriber)
		}
		return system, nil
	}
}

func (s watermillSettings) adapters() (sql.SchemaAdapter, sql.OffsetsAdapter) {
	if s.queue {
		return sql.PostgreSQLQueueSchema{SubscribeBatchSize: s.batchSize}, sql.PostgreSQLQueueOffsetsAdapter{DeleteOnAck: true}
	}
	return sql.DefaultPostgreSQLSchema{SubscribeBatchSize: s.batchSize}, sql.DefaultPostgreSQLOffsetsAdapter{}
}

func (s *watermillSystem) close() { s.pool.Close() }

func (s *watermillSystem) publish(ctx context.Context, tx pgx.Tx, data string) error {
	return s.publishMany(ctx, tx, []string{data})
}

// publishMany makes a publisher for the transaction: "you have to create one publisher for each
// transaction" (https://watermill.io/pubsubs/sql).
func (s *watermillSystem) publishMany(ctx context.Context, tx pgx.Tx, data []string) error {
	publisher, err := sql.NewPublisher(sql.TxFromPgx(tx), sql.PublisherConfig{SchemaAdapter: s.schema}, nil)
	if err != nil {
		return err
	}
	messages := make([]*message.Message, len(data))
	for i, d := range data {
		text, err := json.Marshal(d)
		if err != nil {
			return err
		}
		messages[i] = message.NewMessageWithContext(ctx, watermill.NewUUID(), text)
	}
	return publisher.Publish(topic, messages...)
}

func (s *watermillSystem) start(ctx context.Context, handle handler) (stop func() error, err error) {
	return startGroups(s.subscribers, func(group *sql.Subscriber) (func() error, error) { return subscribe(ctx, group, handle) })
}

func subscribe(ctx context.Context, subscriber *sql.Subscriber, handle handler) (stop func() error, err error) {
	messages, err := subscriber.Subscribe(ctx, topic)
	if err != nil {
		return nil, err
	}
	ended := make(chan error, 1)
	go func() {
		var failed error
		for m := range messages {
			var data string
			if err := json.Unmarshal(m.Payload, &data); err != nil {
				failed = fmt.Errorf("decode: %w", err)
			} else {
				handle(data)
			}
			m.Ack()
		}
		ended <- failed
	}()
	return func() error {
		err := subscriber.Close()
		return errors.Join(err, <-ended)
	}, nil
}

func (s *watermillSystem) anyPending() string {
	if s.settings.queue {
		return `SELECT EXISTS (SELECT FROM watermill_events)`
	}
	return `SELECT EXISTS (SELECT FROM watermill_offsets_events,
		(SELECT transaction_id, "offset" FROM watermill_events ORDER BY 1 DESC, 2 DESC LIMIT 1) newest
		WHERE (transaction_id, "offset") > (last_processed_transaction_id, offset_acked))`
}
