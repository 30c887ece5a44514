package shop

import (
	"context"
	"errors"
	"testing"

	"github.com/outbox/outbox"
	"github.com/outbox/outbox/outboxtest"
)

func TestEveryEventHasASubscriber(t *testing.T) {
	db := outboxtest.New(t, Migrate)
	_, err := Place(t.Context(), db.Pool, 4200)
	if err != nil {
		t.Fatal(err)
	}
	outboxtest.Group("mail").Deliver(t, db, func(w *outbox.Worker) { Subscribe(w, db.Pool) })

	book := func(context.Context, *outbox.Event, string) error { return nil }
	outboxtest.Group("billing").Deliver(t, db, func(w *outbox.Worker) {
		_ = ReceiptSent.Subscribe(w, "books", book)
	})
	outboxtest.RequireSubscribed(t, db)
}

func TestAReceiptCannotBeSent(t *testing.T) {
	db := outboxtest.New(t, Migrate)
	_, err := Place(t.Context(), db.Pool, 4200)
	if err != nil {
		t.Fatal(err)
	}
	reject := func(context.Context, *outbox.Event, Order) error {
		return outbox.Undeliverable(errors.New("no such address"))
	}
	dead := outboxtest.Group("mail").DeadLetters(t, db, func(w *outbox.Worker) {
		_ = OrderPlaced.Subscribe(w, "receipts", reject)
	})
	if len(dead) != 1 || dead[0].Error != "no such address" {
		t.Errorf("dead letters: %v", dead)
	}
}
