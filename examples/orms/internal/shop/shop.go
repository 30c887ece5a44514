// Package shop is the part that the programs share: the tables, the event and the worker.
package shop

import (
	"context"
	_ "embed"
	"errors"
	"fmt"
	"log"
	"os"
	"os/signal"
	"syscall"

	"github.com/jackc/pgx/v5"

	"github.com/outbox/outbox"
	"github.com/outbox/outbox/migrations"
)

//go:embed schema.sql
var tables string

// Order is the data of an OrderPlaced event.
type Order struct {
	ID    int64 `json:"id"`
	Total int64 `json:"total"`
}

// OrderPlaced defines the event for a new order.
var OrderPlaced = outbox.Define[Order]("OrderPlaced", "order")

// Message returns the OrderPlaced event of one order.
func Message(id, total int64) outbox.Message {
	return OrderPlaced.Message(id, Order{ID: id, Total: total})
}

// CheckCredit stands for any later step that can fail the transaction.
func CheckCredit(total int64) error {
	if total > 10_000 {
		return errors.New("over the credit limit")
	}
	return nil
}

// Main calls run with DATABASE_URL, and with a context that Ctrl-C and SIGTERM cancel.
func Main(run func(ctx context.Context, databaseURL string) error) {
	ctx, stop := signal.NotifyContext(context.Background(), os.Interrupt, syscall.SIGTERM)
	context.AfterFunc(ctx, stop) // A second signal ends the program immediately.
	if err := run(ctx, os.Getenv("DATABASE_URL")); err != nil {
		log.Fatal(err)
	}
}

// Service is the part that each program writes with its own database library.
type Service interface {
	// PlaceOrder stores an order and publishes its event, in one transaction.
	PlaceOrder(ctx context.Context, total int64) error
	// Subscribe registers the handler that creates one invoice for each order.
	Subscribe(worker *outbox.Worker) error
}

// Run creates the tables, places two orders, of which the second is rolled back, and delivers the
// event of the first.
func Run(ctx context.Context, databaseURL string, service Service) error {
	if err := migrations.Apply(ctx, databaseURL); err != nil {
		return err
	}
	conn, err := pgx.Connect(ctx, databaseURL)
	if err != nil {
		return err
	}
	defer conn.Close(ctx)
	if _, err := conn.Exec(ctx, tables); err != nil {
		return err
	}

	for _, total := range []int64{4200, 99_000} {
		if err := service.PlaceOrder(ctx, total); err != nil {
			fmt.Printf("order of %d rolled back: %v\n", total, err)
		}
	}

	worker, err := outbox.NewWorker(outbox.Config{DatabaseURL: databaseURL, Group: "billing"})
	if err != nil {
		return err
	}
	if err := service.Subscribe(worker); err != nil {
		return err
	}
	drained, err := worker.Drain(ctx) // A service calls worker.Run(ctx) instead.
	if err != nil {
		return err
	}

	var invoices int
	if err := conn.QueryRow(ctx, "SELECT count(*) FROM invoices").Scan(&invoices); err != nil {
		return err
	}
	fmt.Printf("events delivered: %d, invoices: %d\n", drained.Delivered, invoices)
	return nil
}
