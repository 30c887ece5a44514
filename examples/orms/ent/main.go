//go:build entclient

// This program publishes an event with ent, and handles the event exactly once.
//
// The build tag lets the rest of the module compile before ent's client is generated.
package main

import (
	"context"
	"database/sql"

	"entgo.io/ent/dialect"
	entsql "entgo.io/ent/dialect/sql"
	_ "github.com/jackc/pgx/v5/stdlib"

	"github.com/outbox/outbox"
	"github.com/outbox/outbox/examples/orms/ent/ent"
	"github.com/outbox/outbox/examples/orms/internal/shop"
)

func main() { shop.Main(run) }

func run(ctx context.Context, databaseURL string) error {
	sqlDB, err := sql.Open("pgx", databaseURL)
	if err != nil {
		return err
	}
	defer sqlDB.Close()
	sqlDB.SetMaxOpenConns(10)
	client := ent.NewClient(ent.Driver(entsql.OpenDB(dialect.Postgres, sqlDB)))
	return shop.Run(ctx, databaseURL, service{client, sqlDB})
}

type service struct {
	client *ent.Client
	sqlDB  *sql.DB
}

func (s service) PlaceOrder(ctx context.Context, total int64) error {
	return withTx(ctx, s.client, func(tx *ent.Tx, sqlTx *sql.Tx) error {
		order, err := tx.Order.Create().SetTotal(total).Save(ctx)
		if err != nil {
			return err
		}
		_, err = outbox.PublishSQL(ctx, sqlTx, shop.Message(int64(order.ID), total))
		if err != nil {
			return err
		}
		return shop.CheckCredit(total)
	})
}

func (s service) Subscribe(worker *outbox.Worker) error {
	return shop.OrderPlaced.SubscribeSQLTx(worker, "invoices", s.sqlDB,
		func(ctx context.Context, tx *sql.Tx, _ *outbox.Event, order shop.Order) error {
			client := s.client.WithSQLTx(tx)
			return client.Invoice.Create().SetOrderID(order.ID).Exec(ctx)
		})
}

// withTx runs fn in a transaction, and commits unless fn fails.
//
// It commits through tx, not sqlTx. Otherwise ent's OnCommit hooks would not run. If you use
// OnRollback hooks, change withTx to roll back only after a failure: ent runs these hooks at every
// call of Rollback, even after a commit.
func withTx(ctx context.Context, client *ent.Client, fn func(*ent.Tx, *sql.Tx) error) error {
	tx, err := client.Tx(ctx)
	if err != nil {
		return err
	}
	defer tx.Rollback() // After a commit, there is nothing to roll back.
	sqlTx, err := tx.SQLTx()
	if err != nil {
		return err
	}
	if err := fn(tx, sqlTx); err != nil {
		return err
	}
	return tx.Commit()
}
