package main

import "github.com/google/uuid"

// The event types. Their aggregate is a subscription.
const (
	paymentSucceeded = "PaymentSucceeded"
	refundIssued     = "RefundIssued"
)

// transfer is the data of both event types. The amount is in cents, and negative for a refund.
type transfer struct {
	ID             uuid.UUID `json:"id"`
	SubscriptionID uuid.UUID `json:"subscription_id"`
	Amount         int64     `json:"amount"`
}

// envelope is the payload that the team has always written. Outbox reads the same format.
type envelope struct {
	Version int      `json:"version"`
	Data    transfer `json:"data"`
}
