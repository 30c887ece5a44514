package main

import (
	"context"
	"fmt"
	"time"

	"github.com/jackc/pgx/v5"
	"github.com/jackc/pgx/v5/pgxpool"

	"github.com/outbox/outbox"
)

const billingSchema = `CREATE TABLE invoices (order_id BIGINT PRIMARY KEY, email TEXT NOT NULL, paid BOOLEAN NOT NULL DEFAULT false);`

// billing issues invoices, accepts payments, and detects overdue invoices.
type billing struct {
	db        *pgxpool.Pool
	payWithin time.Duration
}

func (s billing) subscribe(w *outbox.Worker) {
	_ = orderPlaced.SubscribeTx(w, "invoice", s.db, s.invoice) // Run returns the errors
	_ = paymentDue.SubscribeTx(w, "remind", s.db, s.remind)
}

func reminderKey(orderID int64) string { return fmt.Sprint("remind/", orderID) }

// invoice takes effect exactly once, because tx also records the delivery.
func (s billing) invoice(ctx context.Context, tx pgx.Tx, e *outbox.Event, o order) error {
	if _, err := tx.Exec(ctx, "INSERT INTO invoices (order_id, email) VALUES ($1, $2)", o.ID, o.Email); err != nil {
		return err
	}
	if _, err := outbox.Publish(ctx, tx, invoiceIssued.Message(o.ID, o)); err != nil {
		return err
	}
	return outbox.Schedule(ctx, tx, reminderKey(o.ID), e.OccurredAt.Add(s.payWithin), paymentDue.Message(o.ID, o))
}

// pay books a payment, and cancels the reminder in the same transaction.
func (s billing) pay(ctx context.Context, orderID int64) error {
	return pgx.BeginFunc(ctx, s.db, func(tx pgx.Tx) error {
		o := order{ID: orderID}
		err := tx.QueryRow(ctx, "UPDATE invoices SET paid = true WHERE order_id = $1 AND NOT paid RETURNING email", o.ID).Scan(&o.Email)
		if err != nil {
			return fmt.Errorf("find the open invoice of order %d: %w", o.ID, err)
		}
		if _, err := outbox.Cancel(ctx, tx, reminderKey(o.ID)); err != nil {
			return err
		}
		_, err = outbox.Publish(ctx, tx, paymentReceived.Message(o.ID, o))
		return err
	})
}

// remind checks the invoice again, because a payment can arrive just too late to cancel the event.
func (billing) remind(ctx context.Context, tx pgx.Tx, _ *outbox.Event, o order) error {
	var paid bool
	if err := tx.QueryRow(ctx, "SELECT paid FROM invoices WHERE order_id = $1 FOR UPDATE", o.ID).Scan(&paid); err != nil || paid {
		return err
	}
	_, err := outbox.Publish(ctx, tx, paymentOverdue.Message(o.ID, o))
	return err
}
