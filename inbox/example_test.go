package inbox_test

import (
	"context"
	"encoding/json"
	"fmt"
	"log"
	"net/http"
	"net/http/httptest"
	"strings"

	"github.com/google/uuid"
	"github.com/jackc/pgx/v5"

	"github.com/outbox/outbox"
	"github.com/outbox/outbox/inbox"
	"github.com/outbox/outbox/sink"
	"github.com/outbox/outbox/sink/cloudevent"
)

// A service receives a signed event twice, and handles it once.
func Example() {
	const secret = "whsec_MfKQ9r8GKYqrTwjUPD8ILPZIo2LaLaSw"
	ctx := context.Background()
	db, drop := exampleDatabase() // use your own migrated database
	defer drop()

	// The receiving service serves an inbox, and subscribes a handler to its own worker.
	in, err := inbox.New(inbox.Config{DB: db.Pool, Secrets: []string{secret}})
	if err != nil {
		log.Fatal(err)
	}
	server := httptest.NewServer(in)
	defer server.Close()

	worker, err := outbox.NewWorker(outbox.Config{DatabaseURL: db.URL, Group: "billing"})
	if err != nil {
		log.Fatal(err)
	}
	type order struct {
		Total int `json:"total"`
	}
	ship := func(_ context.Context, e *outbox.Event, o order) error {
		fmt.Printf("%s from %s, total %d\n", e.Type, e.Metadata.Source, o.Total)
		return nil
	}
	if err := worker.Subscribe("OrderPlaced", "shipping", outbox.Typed(ship)); err != nil {
		log.Fatal(err)
	}

	// The sending service posts the event twice, as its worker would after a lost response.
	webhook, err := sink.NewWebhook(sink.WebhookConfig{
		URL:     server.URL,
		Source:  "/outbox/orders",
		Secrets: []string{secret},
	})
	if err != nil {
		log.Fatal(err)
	}
	defer webhook.CloseIdleConnections()
	placed := &outbox.Event{
		PublicID:      uuid.New(),
		AggregateType: "order",
		AggregateID:   uuid.New(),
		Type:          "OrderPlaced",
		Data:          json.RawMessage(`{"total": 42}`),
	}
	for range 2 {
		if err := webhook.Handle(ctx, placed); err != nil {
			log.Fatal(err)
		}
	}

	// Drain returns once the stored events are handled. A service calls worker.Run instead.
	if _, err := worker.Drain(ctx); err != nil {
		log.Fatal(err)
	}
	// Output:
	// OrderPlaced from /outbox/orders, total 42
}

// The inbox stores the valid events of a batch, and lists the refused ones by index.
func ExampleInbox_ServeHTTP() {
	db, drop := exampleDatabase() // use your own migrated database
	defer drop()

	// Only this program can call the inbox, so requests need no signature.
	in, err := inbox.New(inbox.Config{DB: db.Pool, CallersAuthenticated: true})
	if err != nil {
		log.Fatal(err)
	}

	request := httptest.NewRequest(http.MethodPost, "/events", strings.NewReader(`[
		{"specversion": "1.0", "source": "/shop", "id": "1", "type": "OrderPlaced"},
		{"specversion": "1.0", "source": "/shop", "id": "2"}
	]`))
	request.Header.Set("Content-Type", "application/cloudevents-batch+json")
	response := httptest.NewRecorder()
	in.ServeHTTP(response, request)

	fmt.Println(response.Code, response.Body)
	// Output:
	// 422 event 1: the CloudEvent has no type
}

// Receive stores an event in the caller's transaction, and skips it the second time.
func ExampleReceive() {
	ctx := context.Background()
	db, drop := exampleDatabase() // use your own migrated database
	defer drop()

	paid := &cloudevent.Event{
		Source:        "/payment-provider",
		ID:            "evt_1042",
		Type:          "InvoicePaid",
		AggregateType: "invoice",
		Subject:       "inv_17", // the events of one invoice are handled in order
		Data:          json.RawMessage(`{"amount": 4200}`),
	}
	for range 2 {
		err := pgx.BeginFunc(ctx, db.Pool, func(tx pgx.Tx) error {
			stored, err := inbox.Receive(ctx, tx, paid)
			if err != nil {
				return err
			}
			fmt.Println("new events:", stored)
			// Run your own statements in tx here.
			return nil
		})
		if err != nil {
			log.Fatal(err)
		}
	}
	// Output:
	// new events: 1
	// new events: 0
}
