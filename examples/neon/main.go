// Neon sends its queries through a transaction pooler (DATABASE_URL), and gives the worker a direct
// address (DIRECT_URL) for its sessions. docs/neon.md has the URLs. It suits Supabase too.
package main

import (
	"context"
	"log"
	"log/slog"
	"os"
	"os/signal"
	"syscall"

	"github.com/jackc/pgx/v5"
	"github.com/jackc/pgx/v5/pgxpool"

	"github.com/outbox/outbox"
	"github.com/outbox/outbox/migrations"
)

type Order struct {
	Total int `json:"total"`
}

var OrderPlaced = outbox.Define[Order]("OrderPlaced", "order")

func main() {
	ctx, stop := signal.NotifyContext(context.Background(), os.Interrupt, syscall.SIGTERM)
	context.AfterFunc(ctx, stop) // A second signal ends the program immediately.
	if err := run(ctx, os.Getenv("DATABASE_URL"), os.Getenv("DIRECT_URL")); err != nil {
		log.Fatal(err)
	}
}

func run(ctx context.Context, poolerURL, directURL string) error {
	if err := migrations.Apply(ctx, directURL); err != nil {
		return err
	}
	config, err := pgxpool.ParseConfig(poolerURL)
	if err != nil {
		return err
	}
	config.ConnConfig.DefaultQueryExecMode = pgx.QueryExecModeExec // no prepared statements
	pool, err := pgxpool.NewWithConfig(ctx, config)
	if err != nil {
		return err
	}
	defer pool.Close()

	err = pgx.BeginFunc(ctx, pool, func(tx pgx.Tx) error {
		_, err := outbox.Publish(ctx, tx, OrderPlaced.Message(42, Order{Total: 4200}))
		return err
	})
	if err != nil {
		return err
	}

	worker, err := outbox.NewWorker(outbox.Config{
		Pool:      pool,
		ListenURL: directURL,
		Group:     "shop",
		Log:       outbox.SlogLogger(slog.Default().Handler()),
	})
	if err != nil {
		return err
	}
	if err := OrderPlaced.Subscribe(worker, "receipts", sendReceipt); err != nil {
		return err
	}
	return worker.Run(ctx)
}

func sendReceipt(_ context.Context, e *outbox.Event, order Order) error {
	log.Printf("receipt for %s: %d", e.Aggregate(), order.Total)
	return nil
}
