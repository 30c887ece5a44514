// Transactional handles an event exactly once, in a transaction that the handler begins itself.
// docs/handlers.md#writing-to-the-database has the rules, and examples/README.md describes the
// output.
package main

import (
	"context"
	"errors"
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

const tables = `
CREATE TABLE IF NOT EXISTS orders (id BIGSERIAL PRIMARY KEY, total BIGINT NOT NULL);
CREATE TABLE IF NOT EXISTS invoices (id BIGSERIAL PRIMARY KEY, order_id BIGINT NOT NULL);`

type OrderPlaced struct {
	OrderID int64 `json:"order_id"`
	Total   int64 `json:"total"`
}

func placeOrder(ctx context.Context, pool *pgxpool.Pool, total int64) error {
	return pgx.BeginFunc(ctx, pool, func(tx pgx.Tx) error {
		var id int64
		row := tx.QueryRow(ctx, "INSERT INTO orders (total) VALUES ($1) RETURNING id", total)
		if err := row.Scan(&id); err != nil {
			return err
		}
		_, err := outbox.Publish(ctx, tx, outbox.Message{
			AggregateType: "order", AggregateKey: fmt.Sprint(id),
			EventType: "OrderPlaced", Data: OrderPlaced{OrderID: id, Total: total},
		})
		if err != nil {
			return err
		}
		return checkCredit(total)
	})
}

// checkCredit stands for any later step that can fail the transaction.
func checkCredit(total int64) error {
	if total > 10_000 {
		return errors.New("over the credit limit")
	}
	return nil
}

func createInvoice(pool *pgxpool.Pool) func(context.Context, *outbox.Event, OrderPlaced) error {
	return func(ctx context.Context, _ *outbox.Event, placed OrderPlaced) error {
		err := pgx.BeginFunc(ctx, pool, func(tx pgx.Tx) error {
			if err := outbox.Complete(ctx, tx); err != nil {
				return err
			}
			_, err := tx.Exec(ctx, "INSERT INTO invoices (order_id) VALUES ($1)", placed.OrderID)
			return err
		})
		if errors.Is(err, outbox.ErrAlreadyDelivered) {
			fmt.Printf("order %d already has its invoice\n", placed.OrderID)
			return nil
		}
		return err
	}
}

// twice simulates a repeated event. Leave it out of a real service.
func twice(next outbox.Handler) outbox.Handler {
	return outbox.HandlerFunc(func(ctx context.Context, e *outbox.Event) error {
		if err := next.Handle(ctx, e); err != nil {
			return err
		}
		return next.Handle(ctx, e)
	})
}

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
	if _, err := pool.Exec(ctx, tables); err != nil {
		return err
	}

	for _, total := range []int64{4200, 99_000} {
		if err := placeOrder(ctx, pool, total); err != nil {
			fmt.Printf("order of %d rolled back: %v\n", total, err)
		}
	}

	worker, err := outbox.NewWorker(outbox.Config{Pool: pool, Group: "billing"})
	if err != nil {
		return err
	}
	worker.Use(twice)
	err = worker.Subscribe("OrderPlaced", "invoices", outbox.Typed(createInvoice(pool)),
		outbox.Transactional(), outbox.WithConcurrency(2))
	if err != nil {
		return err
	}
	drained, err := worker.Drain(ctx) // A service calls worker.Run(ctx) instead.
	if err != nil {
		return err
	}

	var invoices int
	if err := pool.QueryRow(ctx, "SELECT count(*) FROM invoices").Scan(&invoices); err != nil {
		return err
	}
	fmt.Printf("events delivered: %d, invoices: %d\n", drained.Delivered, invoices)
	return nil
}
