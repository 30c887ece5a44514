// Tenants handles the events of two tenants in one database, under row-level security.
// examples/README.md explains how to run it.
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

type Payment struct {
	Amount int `json:"amount"`
}

var InvoicePaid = outbox.Define[Payment]("InvoicePaid", "invoice")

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
			InvoicePaid.Message("acme:1", Payment{Amount: 100}).WithAttribute("tenant", "acme"),
			InvoicePaid.Message("globex:1", Payment{Amount: 25}).WithAttribute("tenant", "globex"),
		})
		return err
	})
	if err != nil {
		return err
	}

	worker, err := outbox.NewWorker(outbox.Config{Pool: pool, Group: "billing"})
	if err != nil {
		return err
	}
	if err := InvoicePaid.SubscribeTx(worker, "ledger", pool, recordPayment); err != nil {
		return err
	}
	_, err = worker.Drain(ctx) // A service calls worker.Run instead.
	return err
}

func recordPayment(ctx context.Context, tx pgx.Tx, e *outbox.Event, p Payment) error {
	tenant := e.Metadata.Attributes.Get("tenant")
	if _, err := tx.Exec(ctx, "SELECT set_config('app.tenant', $1, true)", tenant); err != nil {
		return err
	}
	if _, err := tx.Exec(ctx, "INSERT INTO ledger VALUES ($1, $2)", tenant, p.Amount); err != nil {
		return err
	}
	var balance int
	if err := tx.QueryRow(ctx, "SELECT sum(amount) FROM ledger").Scan(&balance); err != nil {
		return err
	}
	fmt.Printf("%s: the balance is %d\n", e.Aggregate(), balance)
	return nil
}
