package main

import (
	"context"
	"database/sql"
	"errors"

	"example.com/shop/ent/ent"

	"example.com/shop/internal/shop"
	"github.com/outbox/outbox"
)

func (s service) Subscribe(worker *outbox.Worker) error {
	return worker.Subscribe("OrderPlaced", "invoices", outbox.Typed(s.createInvoice),
		outbox.Transactional(), outbox.WithConcurrency(5))
}

func (s service) createInvoice(ctx context.Context, _ *outbox.Event, order shop.Order) error {
	err := withTx(ctx, s.client, func(tx *ent.Tx, sqlTx *sql.Tx) error {
		if err := outbox.CompleteSQL(ctx, sqlTx); err != nil {
			return err
		}
		return tx.Invoice.Create().SetOrderID(order.ID).Exec(ctx)
	})
	if errors.Is(err, outbox.ErrAlreadyDelivered) {
		return nil // An earlier call created the invoice.
	}
	return err
}
