package browsertest

import (
	"context"
	"encoding/json"
	"errors"
	"flag"
	"fmt"
	"io"
	"math/rand/v2"
	"net"
	"net/http"
	"net/http/httptest"
	"strings"
	"testing"
	"time"

	"github.com/google/uuid"
	"github.com/jackc/pgx/v5"

	"github.com/outbox/outbox"
	"github.com/outbox/outbox/console"
	"github.com/outbox/outbox/internal/lab/testrig/pgtest"
	"github.com/outbox/outbox/internal/operate/status"
)

func TestMain(m *testing.M) { pgtest.Main(m) }

var serve = flag.String("serve", "", "TestServe serves the console at this address, with the data of a bad night, until Ctrl-C")

// night is an outbox with several incidents at once: the warehouse subscriber answers 503, a
// failing event blocks one merchant, and there are dead letters.
type night struct {
	db       *pgtest.DB
	mended   chan struct{} // closed to make the warehouse accept events again
	merchant uuid.UUID
	failing  int64 // the event that blocks the merchant
	dead     int64
}

func (n *night) handle(name string) outbox.HandlerFunc {
	return func(_ context.Context, e *outbox.Event) error {
		switch {
		case name == "warehouse":
			select {
			case <-n.mended:
				return nil
			default:
				return errors.New("500 upstream connect error")
			}
		case name == "ledger" && e.AggregateID == n.merchant && strings.Contains(string(e.Data), "2026-11"):
			return errors.New("period 2026-11 is closed")
		case name == "receipts" && strings.Contains(string(e.Data), `"email": null`):
			return outbox.Permanent(errors.New("422 customer has no e-mail address"))
		}
		return nil
	}
}

// badNight sets up a [night], with a worker that runs until the test ends.
func badNight(t *testing.T, events int) *night {
	t.Helper()
	n := &night{db: pgtest.Database(t), mended: make(chan struct{}), merchant: uuid.New()}
	w, err := outbox.NewWorker(outbox.Config{DatabaseURL: n.db.URL})
	if err != nil {
		t.Fatal(err)
	}
	for name, types := range map[string]string{
		"analytics": "BalanceChanged InvoiceIssued OrderCancelled OrderPaid PaymentSucceeded PayoutRequested ProductChanged",
		"ledger":    "BalanceChanged PaymentSucceeded PayoutRequested", "payouts": "BalanceChanged", "receipts": "InvoiceIssued PaymentSucceeded",
		"search": "ProductChanged", "warehouse": "OrderCancelled OrderPaid",
	} {
		for _, eventType := range strings.Fields(types) {
			_ = w.Subscribe(eventType, name, n.handle(name))
		}
	}
	pgtest.Run(t, w)

	n.publish(t, "PaymentSucceeded", "payment", uuid.New(), `{"amount": 4200}`)
	n.dead = n.publish(t, "InvoiceIssued", "invoice", uuid.New(), `{"invoice": "2026-12-1177", "total": {"value": 49.90, "currency": "EUR"}, "email": null}`)
	n.publish(t, "OrderPlcaed", "order", uuid.New(), `{}`)
	n.publish(t, "BalanceChanged", "merchant", n.merchant, `{"entry": 9007199254740993, "value": 12}`)
	n.failing = n.publish(t, "BalanceChanged", "merchant", n.merchant, `{"entry": 9007199254740994, "kind": "correction", "booked_on": "2026-11-30",
		"amount": {"value": -1249.50, "currency": "EUR"}, "lines": [{"account": "4400", "value": -1050.00}, {"account": "1776", "value": -199.50}], "note": "Credit for invoice 2026-11-0831 <b>"}`)
	for range 23 {
		n.publish(t, "BalanceChanged", "merchant", n.merchant, `{"value": 1}`)
	}
	orders := make([]uuid.UUID, 1+events*9/10)
	for i := range orders {
		orders[i] = uuid.New()
	}
	for i := range events {
		eventType := "OrderPaid"
		if i%50 == 7 {
			eventType = "OrderCancelled"
		}
		n.publish(t, eventType, "order", orders[i%len(orders)], fmt.Sprintf(`{"total": %d}`, i))
		n.publish(t, "ProductChanged", "product", uuid.New(), `{}`)
	}
	n.db.Exec(t, `SELECT events.schedule('remind/' || i, now() + i * interval '9 hours', 'invoice', i, 'PaymentOverdue', '{"total": 4200}')
		FROM generate_series(1, 4) i`)
	n.seedHistory(t)
	until(t, "all have failed", func() bool {
		o, err := status.Look(t.Context(), n.db.Pool)
		return err == nil && int(o.Retrying) > len(orders)*9/10 && o.Dead == 2 && o.Rates.Failed.Now() > 0
	})
	return n
}

func (n *night) publish(t *testing.T, eventType, aggregateType string, aggregate uuid.UUID, data string) (id int64) {
	t.Helper()
	err := pgx.BeginFunc(t.Context(), n.db.Pool, func(tx pgx.Tx) (err error) {
		id, err = outbox.Publish(t.Context(), tx, outbox.Message{AggregateType: aggregateType, AggregateID: aggregate, EventType: eventType, Data: json.RawMessage(data)})
		return err
	})
	if err != nil {
		t.Fatal(err)
	}
	return id
}

// seedHistory inserts an hour of data for the charts, in which the warehouse has failed for 23
// minutes. It includes the current minute, which may end before the worker has written statistics.
func (n *night) seedHistory(t *testing.T) {
	t.Helper()
	count := func(rate int) int { return rate + rand.IntN(1+rate/10) }
	for ago := 59; ago >= 0; ago-- {
		failed := 0
		if ago < 24 {
			failed = 60
		}
		_, err := n.db.Pool.Exec(t.Context(), `INSERT INTO events.outbox_minute (minute, worker, counts) VALUES (date_trunc('minute', now()) - $1::int * interval '1 minute', gen_random_uuid(), $2)`,
			ago, fmt.Sprintf(`{"published": %d, "age": {"38": 980, "46": 15, "51": 5}, "took": {"ledger": {"53": 40}}, "calls": {"ProductChanged": {"search": {"all": %d}, "analytics": {"all": %[3]d}},
				"OrderPaid": {"warehouse": {"all": 60, "failed": %[4]d}, "analytics": {"all": 60}}, "BalanceChanged": {"ledger": {"all": 38}, "payouts": {"all": 38}}, "InvoiceIssued": {"receipts": {"all": 61}}}}`,
				count(1400)-failed, count(1200), count(1200), failed))
		if err != nil {
			t.Fatal(err)
		}
	}
}

func until(t *testing.T, what string, condition func() bool) {
	t.Helper()
	began := time.Now()
	for !condition() {
		if time.Since(began) > time.Minute {
			t.Fatalf("timed out waiting until: %s", what)
		}
		time.Sleep(50 * time.Millisecond)
	}
}

// mount serves a console under a prefix, as a service would.
func mount(t *testing.T, cfg console.Config) http.Handler {
	t.Helper()
	cfg.CallersAuthenticated = true
	c, err := console.New(cfg)
	if err != nil {
		t.Fatal(err)
	}
	return http.StripPrefix("/ops/outbox", c)
}

// TestServe checks the server used for manual inspection. With -serve, it runs until Ctrl-C.
func TestServe(t *testing.T) {
	address := *serve
	size := 1284
	if address == "" {
		address = "127.0.0.1:0"
		size = 60
	}
	n := badNight(t, size)
	h := mount(t, console.Config{DB: n.db.Pool, Actions: true, Label: "production", Version: "1.4.0", User: func(*http.Request) string { return "ana@example.com" }})
	listener, err := net.Listen("tcp", address)
	if err != nil {
		t.Fatal(err)
	}
	server := &httptest.Server{Listener: listener, Config: &http.Server{Handler: h}}
	server.Start()
	defer server.Close()
	answer, err := server.Client().Get(fmt.Sprintf("%s/ops/outbox/event?id=%d", server.URL, n.failing))
	if err != nil {
		t.Fatal(err)
	}
	defer answer.Body.Close()
	if page, err := io.ReadAll(answer.Body); err != nil || answer.StatusCode != http.StatusOK || !strings.Contains(string(page), "BalanceChanged") {
		t.Fatalf("the failing event: %s, %v\n%s", answer.Status, err, page)
	}
	if *serve != "" {
		fmt.Printf("%s/ops/outbox/ event %d\n", server.URL, n.failing)
		<-t.Context().Done()
	}
}
