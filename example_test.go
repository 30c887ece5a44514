package outbox_test

import (
	"context"
	"database/sql"
	"errors"
	"fmt"
	"io"
	"log"
	"log/slog"
	"net/http"
	"net/http/httptest"
	"os"
	"os/signal"
	"syscall"
	"time"

	"github.com/google/uuid"
	"github.com/jackc/pgx/v5"
	"github.com/jackc/pgx/v5/pgxpool"

	"github.com/outbox/outbox"
	"github.com/outbox/outbox/internal/lab/testrig/exampletest"
	"github.com/outbox/outbox/internal/lab/testrig/pgtest"
	"github.com/outbox/outbox/migrations"
)

type payment struct {
	Amount   int    `json:"amount"`
	Currency string `json:"currency"`
}

var subscription = uuid.MustParse("018f6b1e-7c5d-7e2a-8a3b-4c5d6e7f8091")

// This example is a complete service. It installs the schema, publishes an event in a transaction,
// and runs a worker that handles the event.
func Example() {
	databaseURL, drop := emptyExampleDatabase() // Use your own connection URL.
	defer drop()
	ctx, cancel := context.WithCancel(context.Background())
	defer cancel()

	// Install the schema.
	if err := migrations.Apply(ctx, databaseURL); err != nil {
		log.Fatal(err)
	}

	// Define the event. A service usually does this at package level.
	type Order struct {
		Total int `json:"total"`
	}
	orderPlaced := outbox.Define[Order]("OrderPlaced", "order")

	// Publish it.
	pool, err := pgxpool.New(ctx, databaseURL)
	if err != nil {
		log.Fatal(err)
	}
	defer pool.Close()

	err = pgx.BeginFunc(ctx, pool, func(tx pgx.Tx) error {
		// Insert the order with tx here.
		_, err := outbox.Publish(ctx, tx, orderPlaced.Message(17, Order{Total: 4200}))
		return err
	})
	if err != nil {
		log.Fatal(err)
	}

	// Subscribe to it.
	worker, err := outbox.NewWorker(outbox.Config{Pool: pool, Group: "billing"})
	if err != nil {
		log.Fatal(err)
	}
	err = orderPlaced.Subscribe(worker, "receipts",
		func(ctx context.Context, e *outbox.Event, order Order) error {
			fmt.Printf("receipt for order %s: %d cents\n", e.AggregateKey(), order.Total)
			return nil
		})
	if err != nil {
		log.Fatal(err)
	}
	worker.Use(stopAfterFirstEvent(cancel)) // Omit this line in a real service.

	// Deliver events until the process is told to stop.
	ctx, stop := signal.NotifyContext(ctx, os.Interrupt, syscall.SIGTERM)
	defer stop()
	if err := worker.Run(ctx); err != nil {
		log.Fatal(err)
	}
	// Output:
	// receipt for order 17: 4200 cents
}

// A second service consumes the same outbox under its own group name.
func ExampleConfig_group() {
	databaseURL, drop := exampleDatabase()
	defer drop()
	publishPayment(databaseURL)
	ctx, stop := context.WithCancel(context.Background())

	worker, err := outbox.NewWorker(outbox.Config{
		DatabaseURL: databaseURL,
		Group:       "analytics",
		Since:       time.Now().Add(-24 * time.Hour), // Start with the last day's events.
	})
	if err != nil {
		log.Fatal(err)
	}
	_ = worker.Subscribe("PaymentSucceeded", "revenue", outbox.Typed(
		func(ctx context.Context, e *outbox.Event, p payment) error {
			fmt.Println(e.AggregateType, e.Type, p.Amount, p.Currency)
			stop()
			return nil
		}))
	if err := worker.Run(ctx); err != nil { // Run also returns any error from Subscribe.
		log.Fatal(err)
	}
	// Output:
	// subscription PaymentSucceeded 4200 EUR
}

// A cron job or a serverless function delivers the events that are due, and then exits.
func ExampleWorker_Drain() {
	databaseURL, drop := exampleDatabase()
	defer drop()
	publishPayment(databaseURL)

	worker, err := outbox.NewWorker(outbox.Config{DatabaseURL: databaseURL, Group: "billing"})
	if err != nil {
		log.Fatal(err)
	}
	_ = worker.Subscribe("Payment*", "receipts", outbox.HandlerFunc(
		func(ctx context.Context, e *outbox.Event) error {
			fmt.Println("handling", e.Type)
			return nil
		}))
	result, err := worker.Drain(context.Background())
	if err != nil {
		log.Fatal(err)
	}
	fmt.Println(result.Delivered, "delivered,", result.Failed, "failed")
	// Output:
	// handling PaymentSucceeded
	// 1 delivered, 0 failed
}

// The handler's INSERT commits together with the record of the delivery, so even a crash cannot
// book a payment twice.
func ExampleTypedTx() {
	databaseURL, drop := exampleDatabase()
	defer drop()
	publishPayment(databaseURL)
	ctx := context.Background()
	pool, err := pgxpool.New(ctx, databaseURL)
	if err != nil {
		log.Fatal(err)
	}
	defer pool.Close()
	if _, err := pool.Exec(ctx, "CREATE TABLE ledger (amount integer)"); err != nil {
		log.Fatal(err)
	}

	worker, err := outbox.NewWorker(outbox.Config{Pool: pool, Group: "billing"})
	if err != nil {
		log.Fatal(err)
	}
	_ = worker.Subscribe("PaymentSucceeded", "ledger", outbox.TypedTx(pool,
		func(ctx context.Context, tx pgx.Tx, e *outbox.Event, p payment) error {
			_, err := tx.Exec(ctx, "INSERT INTO ledger VALUES ($1)", p.Amount)
			return err
		}))
	if _, err := worker.Drain(ctx); err != nil {
		log.Fatal(err)
	}

	var balance int
	if err := pool.QueryRow(ctx, "SELECT sum(amount) FROM ledger").Scan(&balance); err != nil {
		log.Fatal(err)
	}
	fmt.Println("balance:", balance)
	// Output:
	// balance: 4200
}

// A reminder is scheduled when an invoice is issued, and cancelled when the invoice is paid.
func ExampleSchedule() {
	databaseURL, drop := exampleDatabase()
	defer drop()
	ctx := context.Background()
	pool, err := pgxpool.New(ctx, databaseURL)
	if err != nil {
		log.Fatal(err)
	}
	defer pool.Close()

	err = pgx.BeginFunc(ctx, pool, func(tx pgx.Tx) error {
		return outbox.Schedule(ctx, tx, "remind/17", time.Now().Add(72*time.Hour), outbox.Message{
			AggregateType: "invoice", AggregateKey: "17", EventType: "PaymentOverdue",
		})
	})
	if err != nil {
		log.Fatal(err)
	}

	err = pgx.BeginFunc(ctx, pool, func(tx pgx.Tx) error {
		cancelled, err := outbox.Cancel(ctx, tx, "remind/17")
		fmt.Println("cancelled:", cancelled)
		return err
	})
	if err != nil {
		log.Fatal(err)
	}
	// Output:
	// cancelled: true
}

// An event that was stored as version 1 is decoded into the type of version 2.
func ExampleLiftFrom() {
	type OrderV1 struct{ Euros int }
	type Order struct{ Cents int }
	orderPlaced := outbox.Define[Order]("OrderPlaced", "order", outbox.Version(2),
		outbox.LiftFrom(1, func(old OrderV1) Order { return Order{Cents: 100 * old.Euros} }))

	order, err := orderPlaced.Decode(&outbox.Event{Version: 1, Data: []byte(`{"Euros": 42}`)})
	if err != nil {
		log.Fatal(err)
	}
	fmt.Printf("version %d: %+v\n", orderPlaced.Version(), order)
	// Output:
	// version 2: {Cents:4200}
}

// The event is written in the transaction that changes the rows: both are committed, or neither.
func ExamplePublish() {
	databaseURL, drop := exampleDatabase()
	defer drop()
	ctx := context.Background()
	pool, err := pgxpool.New(ctx, databaseURL)
	if err != nil {
		log.Fatal(err)
	}
	defer pool.Close()

	tx, err := pool.Begin(ctx)
	if err != nil {
		log.Fatal(err)
	}
	defer func() { _ = tx.Rollback(ctx) }() // does nothing after a commit
	// … UPDATE billing.subscriptions SET …
	id, err := outbox.Publish(ctx, tx, outbox.Message{
		AggregateType: "subscription", AggregateID: subscription,
		EventType: "PaymentSucceeded", Data: payment{Amount: 4200, Currency: "EUR"},
	})
	if err != nil {
		log.Fatal(err)
	}
	if err := tx.Commit(ctx); err != nil {
		log.Fatal(err)
	}
	fmt.Println("published as", id)
	// Output:
	// published as 1
}

// An invalid message is rejected before it is sent, so the transaction is still usable.
func ExamplePublish_invalid() {
	databaseURL, drop := exampleDatabase()
	defer drop()
	ctx := context.Background()
	pool, err := pgxpool.New(ctx, databaseURL)
	if err != nil {
		log.Fatal(err)
	}
	defer pool.Close()

	tx, err := pool.Begin(ctx)
	if err != nil {
		log.Fatal(err)
	}
	defer func() { _ = tx.Rollback(ctx) }()
	_, err = outbox.Publish(ctx, tx, outbox.Message{
		AggregateType: "subscription", EventType: "PaymentSucceeded", Data: func() {},
	})
	fmt.Println(errors.Is(err, outbox.ErrInvalidMessage))
	var invalid *outbox.InvalidMessageError
	if errors.As(err, &invalid) {
		for _, field := range invalid.Fields {
			fmt.Println(field)
		}
	}
	// Output:
	// true
	// aggregate_id: is the nil UUID
	// data: json: unsupported type: func()
}

// PublishBatch writes several events in one round trip.
func ExamplePublishBatch() {
	databaseURL, drop := exampleDatabase()
	defer drop()
	ctx := context.Background()
	pool, err := pgxpool.New(ctx, databaseURL)
	if err != nil {
		log.Fatal(err)
	}
	defer pool.Close()

	var ids []int64
	err = pgx.BeginFunc(ctx, pool, func(tx pgx.Tx) (err error) {
		ids, err = outbox.PublishBatch(ctx, tx, []outbox.Message{
			{AggregateType: "subscription", AggregateID: subscription, EventType: "SubscriptionStarted"},
			{AggregateType: "subscription", AggregateID: subscription, EventType: "PaymentSucceeded", Data: payment{Amount: 4200, Currency: "EUR"}},
		})
		return err
	})
	if err != nil {
		log.Fatal(err)
	}
	fmt.Println("published as", ids)
	// Output:
	// published as [1 2]
}

// PublishSQL writes the event in a database/sql transaction.
func ExamplePublishSQL() {
	databaseURL, drop := exampleDatabase()
	defer drop()
	ctx := context.Background()
	db, err := sql.Open("pgx", databaseURL) // or "postgres" with lib/pq
	if err != nil {
		log.Fatal(err)
	}
	defer db.Close()

	tx, err := db.BeginTx(ctx, nil)
	if err != nil {
		log.Fatal(err)
	}
	defer func() { _ = tx.Rollback() }() // does nothing after a commit
	id, err := outbox.PublishSQL(ctx, tx, outbox.Message{
		AggregateType: "subscription", AggregateID: subscription,
		EventType: "PaymentSucceeded", Data: payment{Amount: 4200, Currency: "EUR"},
	})
	if err != nil {
		log.Fatal(err)
	}
	if err := tx.Commit(); err != nil {
		log.Fatal(err)
	}
	fmt.Println("published as", id)
	// Output:
	// published as 1
}

// The handler receives the event's data as a Go value, and wraps its errors to control retries.
func ExampleTyped() {
	handler := outbox.Typed(func(ctx context.Context, e *outbox.Event, p payment) error {
		switch {
		case p.Amount < 0:
			return outbox.Permanent(fmt.Errorf("a payment of %d", p.Amount))
		case p.Currency == "JPY":
			return outbox.RetryAfter(time.Minute, errors.New("Tokyo is closed"))
		}
		fmt.Println("received", p.Amount, p.Currency)
		return nil
	})

	for _, data := range []string{`{"amount": 4200, "currency": "EUR"}`, `{"amount": -1}`, `{"amount": 1, "currency": "JPY"}`} {
		if err := handler.Handle(context.Background(), &outbox.Event{Data: []byte(data)}); err != nil {
			fmt.Println(err)
		}
	}
	// Output:
	// received 4200 EUR
	// a payment of -1
	// Tokyo is closed
}

// This middleware logs the start and the end of every handler call.
func ExampleWorker_Use() {
	databaseURL, drop := exampleDatabase()
	defer drop()
	publishPayment(databaseURL)
	ctx, stop := context.WithCancel(context.Background())

	worker, err := outbox.NewWorker(outbox.Config{DatabaseURL: databaseURL, Group: "billing"})
	if err != nil {
		log.Fatal(err)
	}
	worker.Use(func(next outbox.Handler) outbox.Handler {
		return outbox.HandlerFunc(func(ctx context.Context, e *outbox.Event) error {
			fmt.Println("begin", e.Type, "attempt", e.Attempt)
			err := next.Handle(ctx, e)
			fmt.Println("end  ", e.Type, "error", err)
			return err
		})
	})
	_ = worker.Subscribe("PaymentSucceeded", "receipts", outbox.HandlerFunc(
		func(ctx context.Context, e *outbox.Event) error {
			stop()
			return nil
		}))
	if err := worker.Run(ctx); err != nil {
		log.Fatal(err)
	}
	// Output:
	// begin PaymentSucceeded attempt 1
	// end   PaymentSucceeded error <nil>
}

// This middleware sends handlers' errors to a tracker such as Sentry. It reports every call that
// returns an error, including each retry during an outage.
//
// It does not see panics, batches or the worker's own faults. For those, give Config.Log a
// slog.Handler that forwards warnings and errors to the tracker, wrapped in SlogLogger. To report
// only panics and dead letters, forward handler_panicked and event_dead.
func ExampleWorker_Use_errorTracker() {
	databaseURL, drop := exampleDatabase()
	defer drop()
	publishPayment(databaseURL)

	worker, err := outbox.NewWorker(outbox.Config{DatabaseURL: databaseURL, Group: "billing"})
	if err != nil {
		log.Fatal(err)
	}
	worker.Use(func(next outbox.Handler) outbox.Handler {
		subscriber := outbox.SubscriberOf(next)
		return outbox.HandlerFunc(func(ctx context.Context, e *outbox.Event) error {
			err := next.Handle(ctx, e)
			if err != nil {
				fmt.Println(subscriber, "failed event", e.ID, "with:", err) // Call your tracker here.
			}
			return err // nil would report the event as delivered
		})
	})
	_ = worker.Subscribe("PaymentSucceeded", "receipts", outbox.HandlerFunc(
		func(context.Context, *outbox.Event) error { return errors.New("no such template") }))
	if _, err := worker.Drain(context.Background()); err != nil {
		log.Fatal(err)
	}
	// Output:
	// receipts failed event 1 with: no such template
}

// This HTTP middleware takes the correlation id from a header that your proxy sets.
func ExampleWithCorrelationID() {
	mux := http.NewServeMux()
	mux.HandleFunc("POST /payments", func(_ http.ResponseWriter, r *http.Request) {
		fmt.Println(outbox.CorrelationID(r.Context())) // Pass r.Context() to Publish.
	})
	correlated := http.HandlerFunc(func(w http.ResponseWriter, r *http.Request) {
		ctx := outbox.WithCorrelationID(r.Context(), r.Header.Get("X-Request-Id"))
		mux.ServeHTTP(w, r.WithContext(ctx))
	})

	request := httptest.NewRequest(http.MethodPost, "/payments", nil)
	request.Header.Set("X-Request-Id", "request-7")
	correlated.ServeHTTP(httptest.NewRecorder(), request)
	// Output: request-7
}

// An event that a handler publishes records the handled event as its cause, and inherits its
// correlation id.
func ExampleWorker_Subscribe_causation() {
	databaseURL, drop := exampleDatabase()
	defer drop()
	publishPayment(databaseURL)
	ctx, stop := context.WithCancel(context.Background())
	pool, err := pgxpool.New(ctx, databaseURL)
	if err != nil {
		log.Fatal(err)
	}
	defer pool.Close()

	worker, err := outbox.NewWorker(outbox.Config{Pool: pool, Group: "billing"})
	if err != nil {
		log.Fatal(err)
	}
	var cause uuid.UUID
	_ = worker.Subscribe("PaymentSucceeded", "billing", outbox.HandlerFunc(
		func(ctx context.Context, e *outbox.Event) error {
			cause = e.PublicID
			return pgx.BeginFunc(ctx, pool, func(tx pgx.Tx) error {
				// … INSERT INTO billing.invoices …
				_, err := outbox.Publish(ctx, tx, outbox.Message{ // with the handler's context
					AggregateType: "invoice", AggregateID: uuid.New(), EventType: "InvoicePaid",
				})
				return err
			})
		}))
	_ = worker.Subscribe("InvoicePaid", "archive", outbox.HandlerFunc(
		func(ctx context.Context, e *outbox.Event) error {
			fmt.Println("caused by the payment:", e.Metadata.CausationID == cause.String())
			fmt.Println("workflow:", e.Metadata.CorrelationID)
			stop()
			return nil
		}))
	if err := worker.Run(ctx); err != nil {
		log.Fatal(err)
	}
	// Output:
	// caused by the payment: true
	// workflow: checkout-7
}

// This worker has custom retry delays, and gives up on an event after four failed attempts. The
// example also passes a request's correlation id on to the handler.
func ExampleLadder() {
	databaseURL, drop := exampleDatabase()
	defer drop()
	ctx, stop := context.WithCancel(context.Background())
	pool, err := pgxpool.New(ctx, databaseURL)
	if err != nil {
		log.Fatal(err)
	}
	defer pool.Close()

	worker, err := outbox.NewWorker(outbox.Config{
		Pool:        pool,
		Group:       "billing",
		Retry:       outbox.Ladder(10*time.Millisecond, 10*time.Second, time.Minute),
		MaxAttempts: 4,
		Observer: outbox.Observer{Called: func(c outbox.Call) {
			fmt.Println(c.Subscriber, "attempt", c.Event.Attempt, c.Result)
		}},
	})
	if err != nil {
		log.Fatal(err)
	}
	_ = worker.Subscribe("PaymentSucceeded", "receipts", outbox.HandlerFunc(
		func(ctx context.Context, e *outbox.Event) error {
			if e.Attempt == 1 {
				return errors.New("the mail server is busy")
			}
			fmt.Println("request:", outbox.CorrelationID(ctx))
			stop()
			return nil
		}))

	request := outbox.WithCorrelationID(ctx, "request-7")
	err = pgx.BeginFunc(request, pool, func(tx pgx.Tx) error {
		_, err := outbox.Publish(request, tx, outbox.Message{
			AggregateType: "subscription", AggregateID: subscription, EventType: "PaymentSucceeded",
		})
		return err
	})
	if err != nil {
		log.Fatal(err)
	}
	if err := worker.Run(ctx); err != nil {
		log.Fatal(err)
	}
	// Output:
	// receipts attempt 1 failed
	// request: request-7
	// receipts attempt 2 delivered
}

// SlogLogger sends the worker's log to the service's log/slog handler.
func ExampleSlogLogger() {
	withoutTime := func(_ []string, a slog.Attr) slog.Attr {
		if a.Key == slog.TimeKey {
			return slog.Attr{}
		}
		return a
	}
	slogger := slog.New(slog.NewTextHandler(os.Stdout, &slog.HandlerOptions{ReplaceAttr: withoutTime}))

	config := outbox.Config{DatabaseURL: "postgres://localhost/billing", Log: outbox.SlogLogger(slogger.Handler())}
	// The worker writes lines like this one.
	config.Log.Warn().Str("event_type", "PaymentSucceeded").Int("attempt", 1).Msg("event_failed")
	// Output:
	// level=WARN msg=event_failed event_type=PaymentSucceeded attempt=1
}

// A service that embeds the worker mounts the health probes on its own HTTP server.
func ExampleWorker_ReadyHandler() {
	databaseURL, drop := exampleDatabase()
	defer drop()
	ctx, stop := context.WithCancel(context.Background())
	worker, err := outbox.NewWorker(outbox.Config{DatabaseURL: databaseURL, Group: "billing"})
	if err != nil {
		log.Fatal(err)
	}
	err = worker.Subscribe("PaymentSucceeded", "receipts", outbox.HandlerFunc(
		func(context.Context, *outbox.Event) error { return nil }))
	if err != nil {
		log.Fatal(err)
	}
	mux := http.NewServeMux()
	mux.Handle("GET /livez", worker.LiveHandler())
	mux.Handle("GET /readyz", worker.ReadyHandler())
	server := httptest.NewServer(mux)
	defer server.Close()

	ended := make(chan error)
	go func() { ended <- worker.Run(ctx) }()
	select {
	case <-worker.Ready():
	case err := <-ended:
		log.Fatal(err)
	}
	response, err := server.Client().Get(server.URL + "/readyz")
	if err != nil {
		log.Fatal(err)
	}
	defer response.Body.Close()
	body, err := io.ReadAll(response.Body)
	fmt.Print(response.Status, "\n", string(body))
	stop()
	if err := errors.Join(err, <-ended); err != nil {
		log.Fatal(err)
	}
	// Output: 200 OK
	// {"status":"ready","role":"owner","partitions":64,"degraded":false,"in_flight":0,"unsettled":0}
}

// The change and its event are sent in one round trip, and commit as one transaction.
func ExampleQueue() {
	databaseURL, drop := exampleDatabase()
	defer drop()
	ctx := context.Background()
	pool, err := pgxpool.New(ctx, databaseURL)
	if err != nil {
		log.Fatal(err)
	}
	defer pool.Close()
	_, err = pool.Exec(ctx, "CREATE TABLE payments (subscription uuid, amount int)")
	if err != nil {
		log.Fatal(err)
	}

	var batch pgx.Batch
	batch.Queue("INSERT INTO payments VALUES ($1, $2)", subscription, 4200)
	err = outbox.Queue(ctx, &batch, outbox.Message{
		AggregateType: "subscription", AggregateID: subscription,
		EventType: "PaymentSucceeded", Data: payment{Amount: 4200, Currency: "EUR"},
	})
	if err != nil {
		log.Fatal(err)
	}
	err = pool.SendBatch(ctx, &batch).Close()
	if err != nil {
		log.Fatal(err)
	}
	fmt.Println("committed", batch.Len(), "statements")
	// Output:
	// committed 2 statements
}

func ExampleMessage_WithAttribute() {
	m := outbox.Message{AggregateType: "order", AggregateKey: "42", EventType: "OrderPaid"}
	m = m.WithAttribute("tenant", "acme")
	fmt.Println(m.Attributes.Get("tenant"))
	// Output: acme
}

// A definition names an event once, for its publishers and its subscribers.
func ExampleDefine() {
	paid := outbox.Define[payment]("PaymentSucceeded", "subscription")
	fmt.Println(paid.Type(), "is about a", paid.AggregateType(), "and has version", paid.Version())
	// Output: PaymentSucceeded is about a subscription and has version 1
}

// publishPayment publishes the event that the examples handle.
func publishPayment(databaseURL string) {
	ctx := context.Background()
	pool, err := pgxpool.New(ctx, databaseURL)
	if err != nil {
		log.Fatal(err)
	}
	defer pool.Close()
	_, err = outbox.PublishWithoutTransaction(ctx, pool, outbox.Message{
		AggregateType: "subscription", AggregateID: subscription, CorrelationID: "checkout-7",
		EventType: "PaymentSucceeded", Data: payment{Amount: 4200, Currency: "EUR"},
	})
	if err != nil {
		log.Fatal(err)
	}
}

// stopAfterFirstEvent returns middleware that ends an example once a handler has run.
func stopAfterFirstEvent(stop context.CancelFunc) outbox.Middleware {
	return func(next outbox.Handler) outbox.Handler {
		return outbox.HandlerFunc(func(ctx context.Context, e *outbox.Event) error {
			defer stop()
			return next.Handle(ctx, e)
		})
	}
}

// exampleDatabase returns a temporary database that has the outbox schema.
func exampleDatabase() (databaseURL string, drop func()) {
	t := exampletest.New()
	return pgtest.Database(t).URL, t.Close
}

// emptyExampleDatabase returns a temporary database without any schema.
func emptyExampleDatabase() (databaseURL string, drop func()) {
	t := exampletest.New()
	return pgtest.EmptyDatabase(t).URL, t.Close
}
