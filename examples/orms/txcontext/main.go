// This program passes its transactions in the context. It publishes an event, and handles the event
// exactly once.
package main

import (
	"context"
	"database/sql"
	"errors"

	_ "github.com/jackc/pgx/v5/stdlib"

	"github.com/outbox/outbox"
	"github.com/outbox/outbox/examples/orms/internal/shop"
)

func main() { shop.Main(run) }

func run(ctx context.Context, databaseURL string) error {
	db, err := sql.Open("pgx", databaseURL)
	if err != nil {
		return err
	}
	defer db.Close()
	db.SetMaxOpenConns(10)
	return shop.Run(ctx, databaseURL, service{db})
}

type service struct{ db *sql.DB }

func (s service) PlaceOrder(ctx context.Context, total int64) error {
	return s.inTx(ctx, func(ctx context.Context, tx *sql.Tx) error {
		const insert = "INSERT INTO orders (total) VALUES ($1) RETURNING id"
		var id int64
		if err := tx.QueryRowContext(ctx, insert, total).Scan(&id); err != nil {
			return err
		}
		if err := publish(ctx, shop.Message(id, total)); err != nil {
			return err
		}
		return shop.CheckCredit(total)
	})
}

func (s service) Subscribe(worker *outbox.Worker) error {
	return shop.OrderPlaced.SubscribeSQLTx(worker, "invoices", s.db,
		func(ctx context.Context, tx *sql.Tx, _ *outbox.Event, order shop.Order) error {
			return s.createInvoice(context.WithValue(ctx, txKey{}, tx), order)
		})
}

// createInvoice stands for existing code, which knows nothing of Outbox.
func (s service) createInvoice(ctx context.Context, order shop.Order) error {
	return s.inTx(ctx, func(ctx context.Context, tx *sql.Tx) error {
		_, err := tx.ExecContext(ctx, "INSERT INTO invoices (order_id) VALUES ($1)", order.ID)
		return err
	})
}

type txKey struct{}

func publish(ctx context.Context, m outbox.Message) error {
	tx, ok := ctx.Value(txKey{}).(outbox.SQLTx)
	if !ok {
		return errors.New("publish: the context has no transaction")
	}
	_, err := outbox.PublishSQL(ctx, tx, m)
	return err
}

// inTx runs fn in the context's transaction. If there is none, it begins and commits its own.
func (s service) inTx(ctx context.Context, fn func(context.Context, *sql.Tx) error) error {
	if tx, ok := ctx.Value(txKey{}).(*sql.Tx); ok {
		return fn(ctx, tx)
	}
	tx, err := s.db.BeginTx(ctx, nil)
	if err != nil {
		return err
	}
	defer tx.Rollback() // After a commit, there is nothing to roll back.
	if err := fn(context.WithValue(ctx, txKey{}, tx), tx); err != nil {
		return err
	}
	return tx.Commit()
}
