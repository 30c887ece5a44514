// The writer leaves one state that a migration converts. write.sh builds this file and one other
// with the code of the release that wrote that state.
package main

import (
	"context"
	"errors"
	"log"
	"os"
	"time"

	"github.com/jackc/pgx/v5/pgxpool"

	"github.com/outbox/outbox"
	"github.com/outbox/outbox/migrations"
)

var (
	ctx  = context.Background()
	pool *pgxpool.Pool
)

func main() {
	var err error
	pool, err = pgxpool.New(ctx, os.Getenv("DATABASE_URL"))
	must(err)
	must(migrations.Up(ctx, pool.Config().ConnConfig, func(string) {}))
	write()
}

// subscriptions lists the event types of each subscriber.
type subscriptions map[string][]string

func deploy(config outbox.Config, all subscriptions) (stop func()) {
	config.DatabaseURL = os.Getenv("DATABASE_URL")
	worker, err := outbox.NewWorker(config)
	must(err)
	for subscriber, types := range all {
		for _, eventType := range types {
			must(worker.Subscribe(eventType, subscriber, handler(subscriber)))
		}
	}
	working, cancel := context.WithCancel(ctx)
	ended := make(chan error)
	go func() { ended <- worker.Run(working) }()
	time.Sleep(5 * time.Second)
	return func() {
		cancel()
		must(<-ended)
	}
}

// handler fails with the error that the event's data has for the subscriber. Only "busy" is retried.
func handler(subscriber string) outbox.Handler {
	return outbox.Typed(func(_ context.Context, _ *outbox.Event, data map[string]string) error {
		switch text := data[subscriber]; text {
		case "":
			return nil
		case "busy":
			return errors.New(text)
		default:
			return outbox.Permanent(errors.New(text))
		}
	})
}

// publish publishes an event, and gives the workers time for it.
func publish(aggregate, eventType, data string) {
	sql(`INSERT INTO events.outbox (aggregate_type, aggregate_id, event_type, payload)
		VALUES ($1, md5($1)::uuid, $2, jsonb_build_object('version', 1, 'data', $3::jsonb))`, aggregate, eventType, data)
	time.Sleep(2 * time.Second)
}

func sql(statement string, args ...any) {
	_, err := pool.Exec(ctx, statement, args...)
	must(err)
}

func must(err error) {
	if err != nil {
		log.Fatal(err)
	}
}
