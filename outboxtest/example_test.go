package outboxtest_test

import (
	"context"
	"errors"
	"fmt"
	"time"

	"github.com/jackc/pgx/v5"
	"github.com/jackc/pgx/v5/pgxpool"

	"github.com/outbox/outbox"
	"github.com/outbox/outbox/internal/lab/testrig/exampletest"
	"github.com/outbox/outbox/outboxtest"
)

// Order, OrderPlaced, placeOrder and sendReceipt are the service that the examples test.
type Order struct {
	Total int `json:"total"`
}

var OrderPlaced = outbox.Define[Order]("OrderPlaced", "order")

func placeOrder(ctx context.Context, pool *pgxpool.Pool, id, total int) error {
	return pgx.BeginFunc(ctx, pool, func(tx pgx.Tx) error {
		_, err := outbox.Publish(ctx, tx, OrderPlaced.Message(id, Order{Total: total}))
		return err
	})
}

func sendReceipt(_ context.Context, e *outbox.Event, order Order) error {
	fmt.Printf("receipt for order %s: %d cents\n", e.AggregateKey(), order.Total)
	return nil
}

// This test checks that the service publishes an event, and then runs the service's handler.
func Example() {
	t := exampletest.New() // In a test, use its *testing.T instead of these two lines.
	defer t.Close()

	db := outboxtest.New(t, nil)
	if err := placeOrder(t.Context(), db.Pool, 17, 4200); err != nil {
		t.Fatal(err)
	}
	outboxtest.RequirePublished(t, db, OrderPlaced, 17, Order{Total: 4200})

	outboxtest.Deliver(t, db, func(w *outbox.Worker) {
		_ = OrderPlaced.Subscribe(w, "receipts", sendReceipt)
	})
	outboxtest.RequireSubscribed(t, db)
	// Output:
	// receipt for order 17: 4200 cents
}

// A handler that always fails uses up its attempts without any delay.
func ExampleDeadLetters() {
	t := exampletest.New() // In a test, use its *testing.T instead of these two lines.
	defer t.Close()

	db := outboxtest.New(t, nil)
	if err := placeOrder(t.Context(), db.Pool, 17, 4200); err != nil {
		t.Fatal(err)
	}
	dead := outboxtest.DeadLetters(t, db, func(w *outbox.Worker) {
		_ = OrderPlaced.Subscribe(w, "receipts", func(context.Context, *outbox.Event, Order) error {
			return errors.New("no email address")
		})
	})
	for _, letter := range dead {
		fmt.Printf("%s after %d attempts: %s\n", letter.Aggregate(), letter.Attempt, letter.Error)
	}
	// Output:
	// order/17 after 10 attempts: no email address
}

// A reminder that is due in three days is published without waiting for it.
func ExampleAdvance() {
	t := exampletest.New() // In a test, use its *testing.T instead of these two lines.
	defer t.Close()

	db := outboxtest.New(t, nil)
	overdue := outbox.Define[Order]("PaymentOverdue", "order")
	err := pgx.BeginFunc(t.Context(), db, func(tx pgx.Tx) error {
		due := time.Now().Add(72 * time.Hour)
		return outbox.Schedule(t.Context(), tx, "remind/17", due, overdue.Message(17, Order{Total: 4200}))
	})
	if err != nil {
		t.Fatal(err)
	}

	outboxtest.Advance(t, db, 48*time.Hour)
	fmt.Println("after two days:", len(outboxtest.Published(t, db, overdue)))
	outboxtest.Advance(t, db, 48*time.Hour)
	fmt.Println("after four days:", len(outboxtest.Published(t, db, overdue)))
	// Output:
	// after two days: 0
	// after four days: 1
}

// A unit test calls the handler directly, without a database.
func ExampleEvent() {
	t := exampletest.New() // In a test, use its *testing.T instead of these two lines.
	defer t.Close()

	e := outboxtest.Event(t, OrderPlaced.Message(17, Order{Total: 4200}))
	if err := outbox.Typed(sendReceipt).Handle(t.Context(), e); err != nil {
		t.Fatal(err)
	}
	// Output:
	// receipt for order 17: 4200 cents
}
