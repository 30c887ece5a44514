package main

import "github.com/outbox/outbox"

// order is the data of all events. Their aggregate is the order, so each service gets the events of
// one order in sequence.
type order struct {
	ID    int64  `json:"id"`
	Email string `json:"email"`
}

// The services share nothing but these definitions and the outbox.
var (
	orderPlaced     = outbox.Define[order]("OrderPlaced", "order")
	invoiceIssued   = outbox.Define[order]("InvoiceIssued", "order")
	paymentDue      = outbox.Define[order]("PaymentDue", "order")
	paymentOverdue  = outbox.Define[order]("PaymentOverdue", "order")
	paymentReceived = outbox.Define[order]("PaymentReceived", "order")
	orderShipped    = outbox.Define[order]("OrderShipped", "order")
)
