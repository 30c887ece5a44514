package main

import (
	"context"
	"encoding/json"
	"log/slog"
	"net/http"

	"github.com/jackc/pgx/v5"
	"github.com/jackc/pgx/v5/pgxpool"

	"github.com/outbox/outbox"
	"github.com/outbox/outbox/examples/adopting/internal/billingdb"
)

// publishFunc writes the event of a transfer in the transfer's transaction.
type publishFunc func(ctx context.Context, tx pgx.Tx, t transfer) error

// runAPI takes payments and refunds until ctx ends. It keeps running during the whole move.
func runAPI(ctx context.Context, env settings, pool *pgxpool.Pool) error {
	mux := http.NewServeMux()
	mux.Handle("POST /payments", transferHandler(pool, publishPayment))
	mux.Handle("POST /refunds", transferHandler(pool, publishRefund))
	mux.HandleFunc("GET /readyz", func(http.ResponseWriter, *http.Request) {})
	return serveHTTP(ctx, env.httpAddr, mux)
}

// publishPayment is older than Outbox. Its plain INSERT needs no change.
func publishPayment(ctx context.Context, tx pgx.Tx, payment transfer) error {
	payload, err := json.Marshal(envelope{Version: 1, Data: payment})
	if err != nil {
		return err
	}
	return billingdb.New(tx).InsertEvent(ctx, billingdb.InsertEventParams{
		AggregateType: "subscription",
		AggregateID:   payment.SubscriptionID,
		EventType:     paymentSucceeded,
		Payload:       payload,
	})
}

// publishRefund was written after the move, and lets Outbox build the envelope.
func publishRefund(ctx context.Context, tx pgx.Tx, refund transfer) error {
	_, err := outbox.Publish(ctx, tx, outbox.Message{
		AggregateType: "subscription",
		AggregateID:   refund.SubscriptionID,
		EventType:     refundIssued,
		Data:          refund,
	})
	return err
}

// transferHandler stores the transfer in the request's body together with its event.
func transferHandler(pool *pgxpool.Pool, publish publishFunc) http.HandlerFunc {
	return func(w http.ResponseWriter, r *http.Request) {
		var t transfer
		err := json.NewDecoder(r.Body).Decode(&t)
		if err != nil {
			http.Error(w, err.Error(), http.StatusBadRequest)
			return
		}

		ctx := r.Context()
		err = pgx.BeginFunc(ctx, pool, func(tx pgx.Tx) error {
			err := billingdb.New(tx).InsertTransfer(ctx, billingdb.InsertTransferParams{
				ID:             t.ID,
				SubscriptionID: t.SubscriptionID,
				Amount:         t.Amount,
			})
			if err != nil {
				return err
			}
			return publish(ctx, tx, t)
		})
		if err != nil {
			slog.Error("store a transfer", "error", err)
			http.Error(w, "the transfer could not be stored", http.StatusInternalServerError)
			return
		}
		w.WriteHeader(http.StatusCreated)
	}
}
