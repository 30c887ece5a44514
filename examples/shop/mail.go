package main

import (
	"context"

	"github.com/outbox/outbox"
)

const (
	invoiceSubject  = "Your invoice"
	reminderSubject = "Reminder: please pay"
	shippedSubject  = "Your order is on its way"
)

type letter struct {
	order
	subject string
}

// mail writes to customers. After a crash a letter can go out twice. With a real provider, pass the
// event's PublicID as the idempotency key.
type mail struct{ sent chan<- letter }

// subscribe uses one subscriber for all types, so the letters about an order keep their sequence.
func (s mail) subscribe(w *outbox.Worker) {
	_ = invoiceIssued.Subscribe(w, "letters", s.send(invoiceSubject)) // Run returns the errors
	_ = paymentOverdue.Subscribe(w, "letters", s.send(reminderSubject))
	_ = orderShipped.Subscribe(w, "letters", s.send(shippedSubject))
}

func (s mail) send(subject string) func(context.Context, *outbox.Event, order) error {
	return func(ctx context.Context, _ *outbox.Event, o order) error {
		select {
		case s.sent <- letter{o, subject}:
			return nil
		case <-ctx.Done():
			return ctx.Err()
		}
	}
}
