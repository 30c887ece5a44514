// This program publishes an event with Bun, and handles the event exactly once.
package main

import (
	"context"
	"database/sql"

	_ "github.com/jackc/pgx/v5/stdlib"
	"github.com/uptrace/bun"
	"github.com/uptrace/bun/dialect/pgdialect"

	"github.com/outbox/outbox"
	"github.com/outbox/outbox/examples/orms/internal/shop"
)

type Order struct {
	ID    int64 `bun:",pk,autoincrement"`
	Total int64
}

type Invoice struct {
	ID      int64 `bun:",pk,autoincrement"`
	OrderID int64
}

func main() { shop.Main(run) }

func run(ctx context.Context, databaseURL string) error {
	sqlDB, err := sql.Open("pgx", databaseURL)
	if err != nil {
		return err
	}
	defer sqlDB.Close()
	sqlDB.SetMaxOpenConns(10)
	db := bun.NewDB(sqlDB, pgdialect.New())
	return shop.Run(ctx, databaseURL, service{db})
}

type service struct{ db *bun.DB }

func (s service) PlaceOrder(ctx context.Context, total int64) error {
	return s.db.RunInTx(ctx, nil, func(ctx context.Context, tx bun.Tx) error {
		order := Order{Total: total}
		if _, err := tx.NewInsert().Model(&order).Exec(ctx); err != nil {
			return err
		}
		_, err := outbox.PublishSQL(ctx, tx.Tx, shop.Message(order.ID, total))
		if err != nil {
			return err
		}
		return shop.CheckCredit(total)
	})
}

func (s service) Subscribe(worker *outbox.Worker) error {
	return shop.OrderPlaced.SubscribeSQLTx(worker, "invoices", s.db.DB,
		func(ctx context.Context, tx *sql.Tx, _ *outbox.Event, order shop.Order) error {
			_, err := s.db.NewInsert().Conn(tx).Model(&Invoice{OrderID: order.ID}).Exec(ctx)
			return err
		})
}
