// This program publishes an event with GORM, and handles the event exactly once.
package main

import (
	"context"
	"database/sql"

	"gorm.io/driver/postgres"
	"gorm.io/gorm"

	"github.com/outbox/outbox"
	"github.com/outbox/outbox/examples/orms/internal/shop"
)

type Order struct {
	ID    int64
	Total int64
}

type Invoice struct {
	ID      int64
	OrderID int64
}

func main() { shop.Main(run) }

func run(ctx context.Context, databaseURL string) error {
	db, err := gorm.Open(postgres.Open(databaseURL), &gorm.Config{})
	if err != nil {
		return err
	}
	sqlDB, err := db.DB()
	if err != nil {
		return err
	}
	defer sqlDB.Close()
	sqlDB.SetMaxOpenConns(10)
	return shop.Run(ctx, databaseURL, service{db, sqlDB})
}

type service struct {
	db    *gorm.DB
	sqlDB *sql.DB
}

func (s service) PlaceOrder(ctx context.Context, total int64) error {
	return s.db.WithContext(ctx).Transaction(func(tx *gorm.DB) error {
		sqlTx := tx.Statement.ConnPool.(outbox.SQLTx)
		order := Order{Total: total}
		if err := tx.Create(&order).Error; err != nil {
			return err
		}
		_, err := outbox.PublishSQL(ctx, sqlTx, shop.Message(order.ID, total))
		if err != nil {
			return err
		}
		return shop.CheckCredit(total)
	})
}

func (s service) Subscribe(worker *outbox.Worker) error {
	return shop.OrderPlaced.SubscribeSQLTx(worker, "invoices", s.sqlDB,
		func(ctx context.Context, tx *sql.Tx, _ *outbox.Event, order shop.Order) error {
			db := s.db.WithContext(ctx) // a new session, so the next line does not change s.db
			db.Statement.ConnPool = tx
			return db.Create(&Invoice{OrderID: order.ID}).Error
		})
}
