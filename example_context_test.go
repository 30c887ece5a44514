package outbox_test

import (
	"context"
	"fmt"
	"log"

	"github.com/google/uuid"

	"github.com/outbox/outbox"
)

// A job that continues an event's work later, outside its handler, names that event as the cause.
func ExampleWithCausationID() {
	cause := uuid.MustParse("5b1f0c52-8e0a-8d47-9c36-2f7a41d9e6b3") // The handler has saved e.PublicID.
	ctx := outbox.WithCausationID(context.Background(), cause)

	fmt.Println(outbox.CausationID(ctx)) // Pass ctx to Publish.
	// Output: 5b1f0c52-8e0a-8d47-9c36-2f7a41d9e6b3
}

// Code that both handlers and requests call can find out which event it works for.
func ExampleEventFromContext() {
	sendReceipt := func(ctx context.Context) {
		reason := "a request"
		if e, ok := outbox.EventFromContext(ctx); ok {
			reason = e.Type
		}
		fmt.Println("sending a receipt because of", reason)
	}
	sendReceipt(context.Background())

	databaseURL, drop := exampleDatabase()
	defer drop()
	publishPayment(databaseURL)
	worker, err := outbox.NewWorker(outbox.Config{DatabaseURL: databaseURL, Group: "billing"})
	if err != nil {
		log.Fatal(err)
	}
	_ = worker.Subscribe("PaymentSucceeded", "receipts", outbox.HandlerFunc(
		func(ctx context.Context, _ *outbox.Event) error {
			sendReceipt(ctx)
			return nil
		}))
	if _, err := worker.Drain(context.Background()); err != nil {
		log.Fatal(err)
	}
	// Output:
	// sending a receipt because of a request
	// sending a receipt because of PaymentSucceeded
}

// Each layer of a service can add an attribute. Events that are published with ctx get all of them.
func ExampleAttributesFromContext() {
	ctx := outbox.WithAttribute(context.Background(), "tenant", "acme")
	ctx = outbox.WithAttribute(ctx, "actor", "ana")

	attributes := outbox.AttributesFromContext(ctx)
	fmt.Println(attributes.Get("actor"), "of", attributes.Get("tenant"))
	// Output: ana of acme
}
