package sink_test

import (
	"context"
	"encoding/json"
	"fmt"
	"io"
	"log"
	"net/http"
	"net/http/httptest"
	"os"
	"time"

	"github.com/google/uuid"
	"github.com/jackc/pgx/v5"
	standardwebhooks "github.com/standard-webhooks/standard-webhooks/libraries/go"

	"github.com/outbox/outbox"
	"github.com/outbox/outbox/event"
	"github.com/outbox/outbox/sink"
)

var paymentSucceeded = &event.Event{
	ID:            42,
	PublicID:      uuid.MustParse("6f1e0d5c-3b7a-5c2e-9d4f-0a1b2c3d4e5f"),
	AggregateType: "subscription",
	AggregateID:   uuid.MustParse("018f6b1e-7c5d-7e2a-8a3b-4c5d6e7f8091"),
	Type:          "PaymentSucceeded",
	OccurredAt:    time.Date(2025, 3, 9, 14, 59, 58, 120_000_000, time.UTC),
	Version:       1,
	Data:          json.RawMessage(`{"amount": 4200}`),
}

// A worker forwards a published event to a webhook.
func Example() {
	ctx := context.Background()
	db, drop := exampleDatabase() // use your own migrated database
	defer drop()

	receiver := httptest.NewServer(http.HandlerFunc(func(w http.ResponseWriter, r *http.Request) {
		fmt.Println(r.Header.Get("ce-type"), "for", r.Header.Get("ce-aggregatekey"))
		w.WriteHeader(http.StatusNoContent)
	}))
	defer receiver.Close()

	webhook, err := sink.NewWebhook(sink.WebhookConfig{URL: receiver.URL, Source: "/outbox/billing"})
	if err != nil {
		log.Fatal(err)
	}
	defer webhook.CloseIdleConnections()

	worker, err := outbox.NewWorker(outbox.Config{DatabaseURL: db.URL, Group: "billing"})
	if err != nil {
		log.Fatal(err)
	}
	if err := worker.Subscribe(outbox.AnyType, "shipping", webhook); err != nil {
		log.Fatal(err)
	}

	err = pgx.BeginFunc(ctx, db.Pool, func(tx pgx.Tx) error {
		_, err := outbox.Publish(ctx, tx, outbox.Message{
			AggregateType: "order",
			AggregateKey:  "order-17",
			EventType:     "PaymentSucceeded",
			Data:          map[string]int{"amount": 4200},
		})
		return err
	})
	if err != nil {
		log.Fatal(err)
	}

	// Drain returns once the pending events are delivered. A service calls worker.Run instead.
	result, err := worker.Drain(ctx)
	if err != nil {
		log.Fatal(err)
	}
	fmt.Println("delivered:", result.Delivered)
	// Output:
	// PaymentSucceeded for order-17
	// delivered: 1
}

// Parse selects a sink by a string, such as the value of a flag. It sends no request.
func ExampleParse() {
	for _, spec := range []string{"stdout", "https://user:secret@shipping.example.com/events"} {
		s, err := sink.Parse(spec, sink.Options{Source: "/outbox/billing"})
		if err != nil {
			log.Fatal(err)
		}
		fmt.Printf("%s: %s\n", s.Subscriber(), s)
	}
	// Output:
	// stdout: stdout
	// webhook: https://shipping.example.com/events
}

func ExampleNewStdout() {
	stdout, err := sink.NewStdout(os.Stdout, "/outbox/billing")
	if err != nil {
		log.Fatal(err)
	}
	if err := stdout.Handle(context.Background(), paymentSucceeded); err != nil {
		log.Fatal(err)
	}
	// Output:
	// {"specversion":"1.0","id":"6f1e0d5c-3b7a-5c2e-9d4f-0a1b2c3d4e5f","source":"/outbox/billing","type":"PaymentSucceeded","subject":"018f6b1e-7c5d-7e2a-8a3b-4c5d6e7f8091","time":"2025-03-09T14:59:58.120000Z","datacontenttype":"application/json","outboxid":"42","aggregatetype":"subscription","eventversion":1,"data":{"amount": 4200}}
}

// A receiver verifies the signature before it parses the body, and responds with 2xx once it has
// processed the event.
func ExampleNewWebhook() {
	const secret = "whsec_MfKQ9r8GKYqrTwjUPD8ILPZIo2LaLaSw"

	receiver := httptest.NewServer(http.HandlerFunc(func(w http.ResponseWriter, r *http.Request) {
		verifier, err := standardwebhooks.NewWebhook(secret)
		if err != nil {
			http.Error(w, "misconfigured", http.StatusInternalServerError)
			return
		}
		body, err := io.ReadAll(http.MaxBytesReader(w, r.Body, 8<<20))
		if err != nil {
			http.Error(w, "body not read", http.StatusBadRequest)
			return
		}
		if verifier.Verify(body, r.Header) != nil {
			http.Error(w, "wrong signature", http.StatusUnauthorized)
			return
		}
		fmt.Printf("%s %s\n", r.Header.Get("ce-type"), body)
		w.WriteHeader(http.StatusNoContent)
	}))
	defer receiver.Close()

	webhook, err := sink.NewWebhook(sink.WebhookConfig{
		URL:     receiver.URL,
		Source:  "/outbox/billing",
		Secrets: []string{secret},
	})
	if err != nil {
		log.Fatal(err)
	}
	defer webhook.CloseIdleConnections()
	if err := webhook.Handle(context.Background(), paymentSucceeded); err != nil {
		log.Fatal(err)
	}
	// Output:
	// PaymentSucceeded {"amount": 4200}
}

// The error quotes the receiver's message, so that operators see why an event has failed.
func ExampleWebhook_Handle_rejected() {
	receiver := httptest.NewServer(http.HandlerFunc(func(w http.ResponseWriter, _ *http.Request) {
		w.WriteHeader(http.StatusUnprocessableEntity)
		fmt.Fprint(w, `{"error": "currency is missing"}`)
	}))
	defer receiver.Close()

	webhook, err := sink.NewWebhook(sink.WebhookConfig{URL: receiver.URL, Source: "/outbox/billing"})
	if err != nil {
		log.Fatal(err)
	}
	defer webhook.CloseIdleConnections()

	err = webhook.Handle(context.Background(), paymentSucceeded)
	fmt.Println(err)
	// Output:
	// 422 currency is missing
}
