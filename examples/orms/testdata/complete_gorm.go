package main

import (
	"context"
	"errors"

	"gorm.io/gorm"

	"example.com/shop/internal/shop"
	"github.com/outbox/outbox"
)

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
