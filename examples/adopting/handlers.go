package main

import (
	"context"
	"fmt"

	"github.com/outbox/outbox/examples/adopting/internal/billingdb"
)

// The poller and the worker call the same functions. Each function is safe to repeat, because both
// deliver at least once.

// sendReceipt asks the mail service for a receipt. That service recognises a repeat by the
// payment's id.
func sendReceipt(ctx context.Context, mailURL string, payment transfer) error {
	err := postTransfer(ctx, mailURL, payment)
	if err != nil {
		return fmt.Errorf("send the receipt: %w", err)
	}
	return nil
}

// book adds a payment or a refund to the ledger.
func book(ctx context.Context, db billingdb.DBTX, t transfer) error {
	entry := billingdb.InsertLedgerEntryParams{TransferID: t.ID, Amount: t.Amount}
	return billingdb.New(db).InsertLedgerEntry(ctx, entry)
}

// copyToAudit keeps an event beyond the 30 days of the outbox.
func copyToAudit(ctx context.Context, db billingdb.DBTX, eventID int64) error {
	return billingdb.New(db).CopyToAudit(ctx, eventID)
}
