// Package shop is the service that docs/testing.md tests. That page has its function Migrate.
package shop

import (
	"context"

	"github.com/jackc/pgx/v5"
	"github.com/jackc/pgx/v5/pgxpool"

	"github.com/outbox/outbox"
)

type Order struct {
	Total int `json:"total"`
}

var (
	OrderPlaced = outbox.Define[Order]("OrderPlaced", "order")
	ReceiptSent = outbox.Define[string]("ReceiptSent", "order")
)

// Place stores an order and publishes OrderPlaced.
func Place(ctx context.Context, db *pgxpool.Pool, total int) (id int64, err error) {
	err = pgx.BeginFunc(ctx, db, func(tx pgx.Tx) error {
		const insert = "INSERT INTO orders (total) VALUES ($1) RETURNING id"
		err := tx.QueryRow(ctx, insert, total).Scan(&id)
		if err != nil {
			return err
		}
		_, err = outbox.Publish(ctx, tx, OrderPlaced.Message(id, Order{Total: total}))
		return err
	})
	return id, err
}

// Subscribe registers the handlers.
func Subscribe(w *outbox.Worker, db *pgxpool.Pool) {
	_ = OrderPlaced.SubscribeTx(w, "receipts", db, SendReceipt) // Run returns the error
}

func SendReceipt(ctx context.Context, tx pgx.Tx, e *outbox.Event, o Order) error {
	_, err := outbox.Publish(ctx, tx, ReceiptSent.Message(e.AggregateID, "by mail"))
	return err
}
