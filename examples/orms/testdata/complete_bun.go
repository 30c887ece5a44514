package main

import (
	"context"
	"errors"

	"github.com/uptrace/bun"

	"example.com/shop/internal/shop"
	"github.com/outbox/outbox"
)

func (s service) Subscribe(worker *outbox.Worker) error {
	return worker.Subscribe("OrderPlaced", "invoices", outbox.Typed(s.createInvoice),
		outbox.Transactional(), outbox.WithConcurrency(5))
}

func (s service) createInvoice(ctx context.Context, _ *outbox.Event, order shop.Order) error {
	err := s.db.RunInTx(ctx, nil, func(ctx context.Context, tx bun.Tx) error {
		if err := outbox.CompleteSQL(ctx, tx.Tx); err != nil {
			return err
		}
		_, err := tx.NewInsert().Model(&Invoice{OrderID: order.ID}).Exec(ctx)
		return err
	})
	if errors.Is(err, outbox.ErrAlreadyDelivered) {
		return nil // An earlier call created the invoice.
	}
	return err
}
