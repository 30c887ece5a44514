package main

import (
	"context"

	"github.com/jackc/pgx/v5"
	"github.com/jackc/pgx/v5/pgxpool"

	"github.com/outbox/outbox"
)

const ordersSchema = `CREATE TABLE orders (id BIGSERIAL PRIMARY KEY, email TEXT NOT NULL, shipped_at TIMESTAMPTZ);`

// orders takes orders, and ships those that are paid.
type orders struct{ db *pgxpool.Pool }

func (s orders) subscribe(w *outbox.Worker) {
	_ = paymentReceived.SubscribeTx(w, "ship", s.db, s.ship) // Run returns the error
}

// place commits the order and its event together.
func (s orders) place(ctx context.Context, email string) (id int64, err error) {
	err = pgx.BeginFunc(ctx, s.db, func(tx pgx.Tx) error {
		if err := tx.QueryRow(ctx, "INSERT INTO orders (email) VALUES ($1) RETURNING id", email).Scan(&id); err != nil {
			return err
		}
		_, err := outbox.Publish(ctx, tx, orderPlaced.Message(id, order{id, email}))
		return err
	})
	return id, err
}

func (orders) ship(ctx context.Context, tx pgx.Tx, _ *outbox.Event, o order) error {
	if _, err := tx.Exec(ctx, "UPDATE orders SET shipped_at = now() WHERE id = $1", o.ID); err != nil {
		return err
	}
	_, err := outbox.Publish(ctx, tx, orderShipped.Message(o.ID, o))
	return err
}
