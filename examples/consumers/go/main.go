//go:build ignore

// This program reads events from a broker: go run *.go kafka
//
// The build constraint keeps the brokers' clients out of the library's go.mod.
package main

import (
	"context"
	"fmt"
	"log"
	"os"

	"github.com/jackc/pgx/v5"
	"github.com/jackc/pgx/v5/pgxpool"
)

var pool *pgxpool.Pool

var consumers = map[string]func(context.Context) error{
	"kafka": fromKafka, "nats": fromNATS, "rabbitmq": fromRabbitMQ, "redis": fromRedis,
}

func main() {
	if len(os.Args) != 2 || consumers[os.Args[1]] == nil {
		log.Fatal("name the broker: kafka, nats, rabbitmq or redis")
	}
	ctx := context.Background()
	var err error
	pool, err = pgxpool.New(ctx, os.Getenv("DATABASE_URL"))
	if err != nil {
		log.Fatal(err)
	}
	if err := consumers[os.Args[1]](ctx); err != nil {
		log.Fatal(err)
	}
}

// handle handles each event once: docs/brokers.md has the table.
func handle(ctx context.Context, id, eventType string, data []byte) error {
	return pgx.BeginFunc(ctx, pool, func(tx pgx.Tx) error {
		added, err := tx.Exec(ctx, "INSERT INTO seen (id) VALUES ($1) ON CONFLICT DO NOTHING", id)
		if err != nil || added.RowsAffected() == 0 { // 0: a repeat
			return err
		}
		fmt.Println(eventType, string(data)) // your own statements, with tx
		return nil
	})
}
