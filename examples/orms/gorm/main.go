// This program publishes an event with GORM, and handles the event exactly once.
package main

import (
	"context"
	"errors"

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
	return shop.Run(ctx, databaseURL, service{db})
}

type service struct{ db *gorm.DB }

func (s service) PlaceOrder(ctx context.Context, total int64) error {
	return s.db.WithContext(ctx).Transaction(func(tx *gorm.DB) error {
		sqlTx := tx.Statement.ConnPool.(outbox.SQLTx)
		order := Order{Total: total}
		if err := tx.Create(&order).Error; err != nil {
			return err
		}
		_, err := outbox.PublishSQL(ctx, sqlTx, shop.OrderPlaced(order.ID, total))
		if err != nil {
			return err
		}
		return shop.CheckCredit(total)
	})
}

func (s service) Subscribe(worker *outbox.Worker) error {
	return worker.Subscribe("OrderPlaced", "invoices", outbox.Typed(s.createInvoice),
		outbox.Transactional(), outbox.WithConcurrency(5))
}

func (s service) createInvoice(ctx context.Context, _ *outbox.Event, order shop.Order) error {
	err := s.db.WithContext(ctx).Transaction(func(tx *gorm.DB) error {
		sqlTx := tx.Statement.ConnPool.(outbox.SQLTx)
		if err := outbox.CompleteSQL(ctx, sqlTx); err != nil {
			return err
		}
		return tx.Create(&Invoice{OrderID: order.ID}).Error
	})
	if errors.Is(err, outbox.ErrAlreadyDelivered) {
		return nil // An earlier call created the invoice.
	}
	return err
}
