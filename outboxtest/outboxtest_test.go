package outboxtest_test

import (
	"context"
	"errors"
	"fmt"
	"net/url"
	"os"
	"os/exec"
	"slices"
	"strings"
	"sync/atomic"
	"testing"
	"time"

	"github.com/jackc/pgx/v5"
	"github.com/jackc/pgx/v5/stdlib"
	"go.uber.org/goleak"

	"github.com/outbox/outbox"
	"github.com/outbox/outbox/internal/lab/testrig/testenv"
	"github.com/outbox/outbox/internal/lab/testrig/tier"
	"github.com/outbox/outbox/migrations"
	"github.com/outbox/outbox/outboxtest"
)

// TestMain checks for leaked goroutines, as a service's tests may do.
func TestMain(m *testing.M) {
	testenv.Isolate()
	goleak.VerifyTestMain(m)
}

type order struct {
	Total  int       `json:"total"`
	Items  []string  `json:"items,omitempty"`
	Placed time.Time `json:"placed,omitzero"`
}

type orderV1 struct{ Cents int }

var (
	placed  = outbox.Define[order]("OrderPlaced", "order", outbox.Version(2), outbox.LiftFrom(1, func(o orderV1) order { return order{Total: o.Cents} }))
	placed1 = outbox.Define[orderV1]("OrderPlaced", "order")
	shipped = outbox.Define[string]("OrderShipped", "order")
)

var migrated atomic.Int32

func migrate(ctx context.Context, databaseURL string) error {
	migrated.Add(1)
	conn, err := pgx.Connect(ctx, databaseURL) // left open, as services do
	if err != nil {
		return err
	}
	_, err = conn.Exec(ctx, "CREATE TABLE orders (id bigint PRIMARY KEY, total int)")
	return err
}

func publish(t *testing.T, db *outboxtest.DB, messages ...outbox.Message) {
	t.Helper()
	err := pgx.BeginFunc(t.Context(), db, func(tx pgx.Tx) error {
		_, err := outbox.PublishBatch(t.Context(), tx, messages)
		return err
	})
	if err != nil {
		t.Fatal(err)
	}
}

func TestNew(t *testing.T) {
	t.Parallel()
	t.Run("each test has its own tables, which were made once", func(t *testing.T) {
		t.Parallel()
		for range 3 {
			t.Run("", func(t *testing.T) {
				t.Parallel()
				db := outboxtest.New(t, migrate)
				if _, err := db.Exec(t.Context(), "INSERT INTO orders VALUES (1, 42)"); err != nil {
					t.Error(err)
				}
				publish(t, db, placed.Message(1, order{Total: 42}))
				if n := len(outboxtest.Published(t, db, placed)); n != 1 {
					t.Errorf("%d events", n)
				}
				if n := migrated.Load(); n != 1 {
					t.Errorf("migrated %d times", n)
				}
			})
		}
	})
	t.Run("a function that captures variables runs each time", func(t *testing.T) {
		t.Parallel()
		for _, table := range []string{"one", "two"} {
			db := outboxtest.New(t, func(ctx context.Context, databaseURL string) error {
				conn, err := pgx.Connect(ctx, databaseURL)
				if err != nil {
					return err
				}
				_, err = conn.Exec(ctx, "CREATE TABLE "+table+" ()")
				return err
			})
			if _, err := db.Exec(t.Context(), "TABLE "+table); err != nil {
				t.Error(err)
			}
		}
	})
	t.Run("a service's own migrations may make the outbox", func(t *testing.T) {
		t.Parallel()
		db := outboxtest.New(t, func(ctx context.Context, databaseURL string) error {
			conn, err := pgx.Connect(ctx, databaseURL)
			if err != nil {
				return err
			}
			if _, err := conn.Exec(ctx, "CREATE SCHEMA events"); err != nil {
				return err
			}
			return migrations.Apply(ctx, databaseURL)
		})
		publish(t, db, placed.Message(1, order{}))
	})
}

func TestPublished(t *testing.T) {
	t.Parallel()
	db := outboxtest.New(t, nil)
	tx, err := db.Begin(t.Context())
	if err != nil {
		t.Fatal(err)
	}
	defer func() { _ = tx.Rollback(context.Background()) }()
	at := time.Date(2026, 5, 1, 12, 0, 0, 0, time.FixedZone("", 7200))
	_, err = outbox.PublishBatch(t.Context(), tx, []outbox.Message{
		placed1.Message(7, orderV1{4200}), placed.Message(8, order{43, []string{"tea"}, at}), shipped.Message(7, "by sea"),
	})
	if err != nil {
		t.Fatal(err)
	}
	events := outboxtest.Published(t, tx, placed)
	if len(events) != 2 || events[0].Data.Total != 4200 || events[1].Data.Items[0] != "tea" || events[1].AggregateID != outbox.AggregateID("order", 8) {
		t.Errorf("published %+v", events)
	}
	if public, err := outbox.LookupPublicID(t.Context(), tx, events[0].ID); err != nil || public != events[0].PublicID {
		t.Errorf("public id %s, %v", public, err)
	}
	outboxtest.RequirePublished(t, tx, placed, 7, order{Total: 4200})
	outboxtest.RequirePublished(t, tx, placed, 8, order{43, []string{"tea"}, at.UTC()})
	outboxtest.RequirePublished(t, tx, shipped, 7, "by sea")
	if n := len(outboxtest.Published(t, db, placed)); n != 0 {
		t.Errorf("%d events before the commit", n)
	}
}

func TestPublishedSQL(t *testing.T) {
	t.Parallel()
	db := stdlib.OpenDBFromPool(outboxtest.New(t, nil).Pool)
	defer db.Close()
	tx, err := db.BeginTx(t.Context(), nil)
	if err != nil {
		t.Fatal(err)
	}
	defer func() { _ = tx.Rollback() }()
	if _, err := outbox.PublishSQL(t.Context(), tx, shipped.Message(7, "by air")); err != nil {
		t.Fatal(err)
	}
	if events := outboxtest.PublishedSQL(t, tx, shipped); len(events) != 1 || events[0].Data != "by air" {
		t.Errorf("published %+v", events)
	}
	outboxtest.RequirePublishedSQL(t, tx, shipped, 7, "by air")
}

// TestDeliver runs two subscribers of one event. One fails twice, with errors that would cause long
// delays in production. The other publishes a second event, which has a subscriber too.
func TestDeliver(t *testing.T) {
	t.Parallel()
	db := outboxtest.New(t, nil)
	publish(t, db, placed.Message(1, order{Total: 1}), placed.Message(2, order{Total: 2}), outbox.Define[int]("Ignored", "order").Message(1, 1))
	var paid, sent []string
	outboxtest.Deliver(t, db, func(w *outbox.Worker) {
		_ = placed.Subscribe(w, "payments", func(_ context.Context, e *outbox.Event, o order) error {
			switch {
			case o.Total == 1 && e.Attempt == 1:
				return outbox.RetryAfter(time.Hour, errors.New("closed"))
			case o.Total == 1 && e.Attempt == 2:
				return outbox.Unavailable(errors.New("away"))
			}
			paid = append(paid, fmt.Sprint(o.Total, " ", e.Attempt))
			return nil
		})
		_ = placed.SubscribeTx(w, "shipping", db, func(ctx context.Context, tx pgx.Tx, e *outbox.Event, o order) error {
			_, err := outbox.Publish(ctx, tx, shipped.Message(o.Total, "by sea"))
			return err
		})
		_ = shipped.Subscribe(w, "mail", func(_ context.Context, _ *outbox.Event, how string) error {
			sent = append(sent, how)
			return nil
		})
	})
	slices.Sort(paid)
	if got := fmt.Sprint(paid, sent); got != "[1 3 2 1] [by sea by sea]" {
		t.Errorf("paid and sent %s", got)
	}
	outboxtest.RequirePublished(t, db, shipped, 2, "by sea")
}

// A second Deliver handles the events for which the first had no subscriber.
func TestDeliverInSteps(t *testing.T) {
	t.Parallel()
	db := outboxtest.New(t, nil)
	publish(t, db, placed.Message(1, order{Total: 1}), shipped.Message(1, "by sea"))
	var got []string
	for _, d := range []*outbox.Definition[string]{outbox.Define[string]("Unknown", "order"), shipped} {
		outboxtest.Deliver(t, db, func(w *outbox.Worker) {
			_ = d.Subscribe(w, "mail", func(_ context.Context, e *outbox.Event, how string) error {
				got = append(got, how)
				return nil
			})
		})
	}
	if fmt.Sprint(got) != "[by sea]" {
		t.Errorf("got %q", got)
	}
}

func TestDeadLetters(t *testing.T) {
	t.Parallel()
	db := outboxtest.New(t, nil)
	publish(t, db, placed.Message(1, order{Total: 1}), placed.Message(2, order{Total: 2}), placed.Message(3, order{Total: 3}), placed.Message(4, order{Total: 4}))
	dead := outboxtest.DeadLetters(t, db, func(w *outbox.Worker) {
		_ = placed.Subscribe(w, "payments", func(_ context.Context, _ *outbox.Event, o order) error {
			switch o.Total {
			case 1, 2:
				return outbox.Permanent(errors.New("refused"))
			case 3:
				panic("at the disco")
			}
			return nil
		})
	})
	var got []string
	for _, d := range dead {
		got = append(got, fmt.Sprint(d.ID, " ", d.Subscriber, " ", d.Attempt, " ", d.Error))
	}
	if want := "1 payments 1 refused, 2 payments 1 refused, 3 payments 10 panic: at the disco"; strings.Join(got, ", ") != want {
		t.Errorf("dead: %s", strings.Join(got, ", "))
	}
	outboxtest.Deliver(t, db, func(w *outbox.Worker) {
		_ = placed.Subscribe(w, "payments", func(context.Context, *outbox.Event, order) error { return errors.New("again?") })
	})
}

func TestEvent(t *testing.T) {
	t.Parallel()
	m := placed.Message(7, order{Total: 42})
	m.CorrelationID = "request-7"
	m.OccurredAt = time.Date(2026, 5, 1, 12, 0, 0, 0, time.UTC)
	one := outboxtest.Event(t, m)
	two := outboxtest.Event(t, placed1.Message(7, orderV1{1}))
	if one.AggregateID != outbox.AggregateID("order", 7) || one.Version != 2 || string(one.Data) != `{"total":42}` || one.Attempt != 1 ||
		one.Metadata.CorrelationID != "request-7" || !one.OccurredAt.Equal(m.OccurredAt) {
		t.Errorf("event %+v", one)
	}
	if one.ID == two.ID || one.PublicID == two.PublicID || two.OccurredAt.IsZero() {
		t.Errorf("events %+v and %+v", one, two)
	}
	if data, err := placed.Decode(two); err != nil || data.Total != 1 {
		t.Errorf("decoded %+v, %v", data, err)
	}
}

const childVariable = "OUTBOXTEST_TEST_CHILD"

// TestChild fails on purpose. TestFailures runs it in a child process.
func TestChild(t *testing.T) {
	what := os.Getenv(childVariable)
	if what == "" {
		tier.Elsewhere(t, "as a child process of another test")
	}
	db := outboxtest.New(t, nil)
	switch what {
	case "nothing":
		outboxtest.RequirePublished(t, db, placed, 7, order{Total: 42})
	case "another":
		publish(t, db, shipped.Message(7, "by sea"), placed.Message(8, order{Total: 42}))
		outboxtest.RequirePublished(t, db, placed, 7, order{Total: 42})
	case "different":
		publish(t, db, placed.Message(7, order{Total: 41, Items: []string{"tea", "milk"}}))
		outboxtest.RequirePublished(t, db, placed, 7, order{Total: 42, Items: []string{"tea", "rum"}, Placed: time.Unix(0, 0).UTC()})
	case "twice":
		publish(t, db, placed.Message(7, order{Total: 42}), placed.Message(7, order{Total: 42}))
		outboxtest.RequirePublished(t, db, placed, 7, order{Total: 42})
	case "dead":
		publish(t, db, placed.Message(7, order{Total: 42}))
		outboxtest.Deliver(t, db, func(w *outbox.Worker) {
			_ = placed.Subscribe(w, "payments", func(context.Context, *outbox.Event, order) error { return errors.New("no money") })
		})
	case "no subscriber":
		outboxtest.Deliver(t, db, func(w *outbox.Worker) { _ = w.Subscribe("", "payments", nil) })
	case "unsubscribed":
		publish(t, db, shipped.Message(7, "by sea"))
		outboxtest.RequireSubscribed(t, db)
	case "refused":
		_, _ = db.Exec(t.Context(), "ALTER TABLE events.outbox ADD CHECK (false); SELECT events.schedule('remind', now(), 'order', 7, 'Due')")
		outboxtest.Advance(t, db, time.Hour)
	case "key":
		outboxtest.RequirePublished(t, db, placed, 1.5, order{})
	case "migrate":
		outboxtest.New(t, func(context.Context, string) error { return errors.New("no such file") })
	}
	t.Error("went on")
}

func TestFailures(t *testing.T) {
	t.Parallel()
	server, err := url.Parse(outboxtest.New(t, nil).URL)
	if err != nil {
		t.Fatal(err)
	}
	server.Path = "/postgres"
	for _, tt := range []struct{ what, says string }{
		{"nothing", "OrderPlaced of order 7 was not published, nor was any other event. Was the transaction committed?"},
		{"another", "OrderPlaced of order 7 was not published. These events were:\n          OrderShipped of order 7: \"by sea\"\n          OrderPlaced of order 8: {\"total\": 42}"},
		{"different", "OrderPlaced of order 7 was published with other data:\n          items[1]: \"milk\", want \"rum\"\n" +
			"          placed: nothing, want \"1970-01-01T00:00:00Z\"\n          total: 41, want 42"},
		{"twice", "OrderPlaced of order 7 was published 2 times with this data"},
		{"dead", "1 events were not delivered:\n          OrderPlaced of order 7, by payments after 10 attempts: no money"},
		{"dead", "payments failed with OrderPlaced of order 7, attempt 2: no money"},
		{"no subscriber", "event type"},
		{"unsubscribed", "no subscriber for OrderShipped"},
		{"refused", "refuses the scheduled event remind: new row"},
		{"key", "aggregate_id: is a float64: name the aggregate by"},
		{"migrate", "no such file"},
	} {
		t.Run(tt.what, func(t *testing.T) {
			t.Parallel()
			cmd := exec.CommandContext(t.Context(), os.Args[0], "-test.run=^TestChild$")
			cmd.Env = append(os.Environ(), childVariable+"="+tt.what, "OUTBOX_TEST_DATABASE_URL="+server.String())
			out, err := cmd.CombinedOutput()
			if err == nil || !strings.Contains(string(out), tt.says) || !strings.Contains(string(out), "outboxtest_test.go:") || strings.Contains(string(out), "went on") {
				t.Errorf("%v, and not %q:\n%s", err, tt.says, out)
			}
		})
	}
}

func TestDeliverKeepsTheLimitButNotTheDelays(t *testing.T) {
	t.Parallel()
	db := outboxtest.New(t, nil)
	publish(t, db, shipped.Message("1", "by mail"))
	failure := errors.New("no template")
	hourly := outbox.WithRetry(outbox.Ladder(time.Hour))
	fail := func(context.Context, *outbox.Event, string) error { return failure }
	dead := outboxtest.DeadLetters(t, db, func(w *outbox.Worker) {
		_ = shipped.Subscribe(w, "a", fail, hourly, outbox.WithMaxAttempts(3))
		_ = shipped.SubscribeTx(w, "b", db, func(context.Context, pgx.Tx, *outbox.Event, string) error { return failure },
			hourly, outbox.WithMaxAttempts(12))
		_ = w.Subscribe("OrderShipped", "c", outbox.Typed(fail), outbox.WithRetry(outbox.Ladder()))
	})
	var attempts []int
	for _, d := range dead {
		attempts = append(attempts, d.Attempt)
	}
	if !slices.Equal(attempts, []int{3, 12, 1}) {
		t.Errorf("dead after %v attempts", attempts)
	}
}
