package main

import (
	"context"
	"os"

	"github.com/jackc/pgx/v5"

	"github.com/outbox/outbox"
	"github.com/outbox/outbox/catalogue"
	"github.com/outbox/outbox/inbox"
	"github.com/outbox/outbox/sink/cloudevent"
)

func init() {
	optionsOf["ledger"] = []outbox.SubscribeOption{outbox.Transactional()}
	commit = func(ctx context.Context) error {
		return pgx.BeginFunc(ctx, pool, func(tx pgx.Tx) error { return outbox.Complete(ctx, tx) })
	}
	steps = append(steps, leaveReceipt, pause, receive, writeCatalogue)
}

// leaveReceipt makes a handler fail after its commit.
func leaveReceipt() {
	publish("receipt", "Paid", `{"ledger": "committed"}`, `{}`)
}

func pause() {
	command("pause", "mail")
	publish("paused", "Paid", `{}`, `{}`, `{}`)
}

func receive() {
	must(pgx.BeginFunc(ctx, pool, func(tx pgx.Tx) error {
		_, err := inbox.Receive(ctx, tx, &cloudevent.Event{Source: "/shop", ID: "1", Type: "Paid", Data: []byte(`{}`)})
		return err
	}))
}

func writeCatalogue() {
	type payment struct {
		Amount int      `json:"amount"`
		Notes  []string `json:"notes,omitempty"`
	}
	document, err := catalogue.New("billing", outbox.Define[payment]("Paid", "order"))
	must(err)
	must(os.WriteFile("events.json", document.JSON(), 0o644))
}
