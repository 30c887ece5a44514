// This program publishes two versions of an event type, and handles both as the newer version.
// docs/catalogue.md explains how to deploy such a change.
package main

import (
	"context"
	"fmt"
	"log"
	"os"
	"os/signal"
	"syscall"

	"github.com/jackc/pgx/v5"
	"github.com/jackc/pgx/v5/pgxpool"

	"github.com/outbox/outbox"
	"github.com/outbox/outbox/migrations"
)

type OrderV1 struct {
	Euros int `json:"euros"`
}

type Order struct {
	Cents    int    `json:"cents"`
	Currency string `json:"currency"`
}

// OrderPlacedV1 publishes version 1. Delete it once all publishers use OrderPlaced.
var OrderPlacedV1 = outbox.Define[OrderV1]("OrderPlaced", "order")

// OrderPlaced publishes version 2, and handles versions 1 and 2.
var OrderPlaced = outbox.Define[Order]("OrderPlaced", "order", outbox.Version(2),
	outbox.LiftFrom(1, func(old OrderV1) Order {
		return Order{Cents: 100 * old.Euros, Currency: "EUR"}
	}))

func main() {
	ctx, stop := signal.NotifyContext(context.Background(), os.Interrupt, syscall.SIGTERM)
	context.AfterFunc(ctx, stop) // A second signal ends the program immediately.
	if err := run(ctx, os.Getenv("DATABASE_URL")); err != nil {
		log.Fatal(err)
	}
}

func run(ctx context.Context, databaseURL string) error {
	if err := migrations.Apply(ctx, databaseURL); err != nil {
		return err
	}
	pool, err := pgxpool.New(ctx, databaseURL)
	if err != nil {
		return err
	}
	defer pool.Close()

	err = pgx.BeginFunc(ctx, pool, func(tx pgx.Tx) error {
		_, err := outbox.PublishBatch(ctx, tx, []outbox.Message{
			OrderPlacedV1.Message(1, OrderV1{Euros: 42}),
			OrderPlaced.Message(2, Order{Cents: 1999, Currency: "USD"}),
		})
		return err
	})
	if err != nil {
		return err
	}

	worker, err := outbox.NewWorker(outbox.Config{Pool: pool, Group: "shop"})
	if err != nil {
		return err
	}
	if err := OrderPlaced.Subscribe(worker, "receipts", sendReceipt); err != nil {
		return err
	}
	_, err = worker.Drain(ctx) // A service calls worker.Run instead.
	return err
}

func sendReceipt(_ context.Context, e *outbox.Event, order Order) error {
	fmt.Printf("%s: version %d, %+v\n", e.Aggregate(), e.Version, order)
	return nil
}
