// Package largeapp fills a test's database as a real application would: 40 subscribers in three
// groups, 100 event types with long names, and errors of 200 characters. Tests use it to check that
// an operator can still find the two subscribers that fail.
package largeapp

import (
	"context"
	"errors"
	"io"
	"slices"
	"testing"
	"time"

	"github.com/rs/zerolog"

	"github.com/outbox/outbox"
	"github.com/outbox/outbox/internal/lab/testrig/pgtest"
)

// The failures. Both subscribers sort late in their groups, and have healthy neighbours whose names
// begin like theirs.
const (
	// DeadSubscriber rejects each event of FailingType with DeadError.
	DeadSubscriber = "fulfilment/warehouse-reservation-projection-writer"
	// RetryingSubscriber fails each event of FailingType with RetryError, and retries in an hour.
	RetryingSubscriber = "notifications/warehouse-reservation-projection-checker"
	// FailingType also has one healthy subscriber.
	FailingType = "com.example.billing.invoice.PaymentSucceeded.v2"
	// FailedEvents is the number of events of FailingType. Their ids begin at 1.
	FailedEvents = 3

	errorPrefix = "handle event: apply to read model: run in transaction: update reservation of order: " +
		"call inventory service: "
	DeadError  = errorPrefix + `ERROR: column "reserved_until" of relation "stock_positions" does not exist (SQLSTATE 42703)`
	RetryError = errorPrefix + "rpc error: code = FailedPrecondition desc = the index reservations-2027 is closed for writes"
)

// MisspeltSubscriber subscribes to MisspeltType, and means FailingType.
const (
	MisspeltSubscriber = "billing/customer-statement-search-indexer"
	MisspeltType       = "com.example.billing.invoice.PaymentSuceeded.v2"
)

// SeenTypes is how many of [Types] have events, counted from the first.
const SeenTypes = 40

var groups = []string{"billing", "fulfilment", "notifications"}

// Types returns the 100 event types. Some differ only in the middle, and some only in the version.
func Types() (types []string) {
	for _, name := range []string{
		"PaymentSucceeded.v2", "PaymentSucceeded.v1", "PaymentFailed.v1", "Created.v1", "Cancelled.v1",
		"AddressCorrected.v1", "DisputeOpened.v1", "RefundRequested.v3", "Archived.v1", "ManuallyReviewed.v1",
	} {
		for _, aggregate := range []string{
			"billing.invoice", "billing.subscription", "billing.creditnote", "sales.order", "sales.quote",
			"sales.giftcard", "shipping.parcel", "shipping.return", "partners.contract", "partners.commission",
		} {
			types = append(types, "com.example."+aggregate+"."+name)
		}
	}
	return types
}

// Subscriber is one subscriber of the application.
type Subscriber struct {
	Group, Name string
	Types       []string
}

// String returns the name that operators see.
func (s Subscriber) String() string { return s.Group + "/" + s.Name }

// Subscribers returns the 40 subscribers. Each has at least one type without events.
func Subscribers() (all []Subscriber) {
	for _, subject := range []string{
		"accounts-receivable", "customer-statement", "delivery-tracking", "fraud-screening",
		"loyalty-programme", "revenue-recognition", "tax-reporting", "warehouse-reservation",
	} {
		for _, job := range []string{
			"email-sender", "search-indexer", "projection-writer", "projection-checker", "partner-webhook",
		} {
			all = append(all, Subscriber{Group: groups[len(all)%len(groups)], Name: subject + "-" + job})
		}
	}
	for i, name := range Types() {
		s := &all[i%len(all)]
		s.Types = append(s.Types, name)
	}
	for i, s := range all {
		switch s.String() {
		case DeadSubscriber, RetryingSubscriber:
			all[i].Types = append(s.Types, FailingType)
		case MisspeltSubscriber:
			all[i].Types = append(s.Types, MisspeltType)
		}
	}
	return all
}

// Database returns a database in which the workers have handled all events, and have stopped.
func Database(t testing.TB) *pgtest.DB {
	t.Helper()
	db := pgtest.Database(t)
	drain(t, db) // Registers the subscribers.

	types := slices.Concat(slices.Repeat([]string{FailingType}, FailedEvents), Types()[1:SeenTypes])
	_, err := db.Connect(t).Exec(t.Context(), `
		SELECT events.publish(split_part(name, '.', 4), n, name, '{"amount": 4200}')
		FROM unnest($1::text[]) WITH ORDINALITY AS types (name, n)`, types)
	if err != nil {
		t.Fatalf("largeapp: publish: %v", err)
	}
	drain(t, db)
	return db
}

// Run starts a worker for each group. The workers stop when the test ends.
func Run(t testing.TB, db *pgtest.DB) {
	t.Helper()
	for _, group := range groups {
		pgtest.Run(t, newWorker(t, db, group))
	}
}

func drain(t testing.TB, db *pgtest.DB) {
	t.Helper()
	for _, group := range groups {
		if _, err := newWorker(t, db, group).Drain(t.Context()); err != nil {
			t.Fatalf("largeapp: drain %s: %v", group, err)
		}
	}
}

func newWorker(t testing.TB, db *pgtest.DB, group string) *outbox.Worker {
	t.Helper()
	w, err := outbox.NewWorker(outbox.Config{
		DatabaseURL: db.URL,
		Group:       group,
		Retry:       outbox.Ladder(time.Hour),
		Log:         zerolog.New(io.Discard),
	})
	if err != nil {
		t.Fatalf("largeapp: %v", err)
	}
	for _, s := range Subscribers() {
		if s.Group != group {
			continue
		}
		for _, name := range s.Types {
			if err := w.Subscribe(name, s.Name, outbox.HandlerFunc(s.handle)); err != nil {
				t.Fatalf("largeapp: %v", err)
			}
		}
	}
	return w
}

func (s Subscriber) handle(_ context.Context, e *outbox.Event) error {
	switch {
	case e.Type == FailingType && s.String() == DeadSubscriber:
		return outbox.Undeliverable(errors.New(DeadError))
	case e.Type == FailingType && s.String() == RetryingSubscriber:
		return errors.New(RetryError)
	}
	return nil
}
