package inbox_test

import (
	"context"
	"errors"
	"fmt"
	"strings"
	"testing"
	"time"

	"github.com/jackc/pgx/v5"
	"github.com/jackc/pgx/v5/stdlib"

	"github.com/outbox/outbox"
	"github.com/outbox/outbox/inbox"
	"github.com/outbox/outbox/internal/lab/testrig/pgtest"
	"github.com/outbox/outbox/sink/cloudevent"
)

func TestReceive(t *testing.T) {
	t.Parallel()
	for _, driver := range []string{"pgx", "database/sql"} {
		t.Run(driver, func(t *testing.T) {
			t.Parallel()
			db := pgtest.Database(t)
			receive := func(commit bool, events ...*cloudevent.Event) int {
				t.Helper()
				var n int
				if driver == "pgx" {
					tx, err := db.Pool.Begin(t.Context())
					if err != nil {
						t.Fatal(err)
					}
					defer tx.Rollback(t.Context())
					n, err = inbox.Receive(t.Context(), tx, events...)
					if err == nil && commit {
						err = tx.Commit(t.Context())
					}
					if err != nil {
						t.Fatal(err)
					}
					return n
				}
				pool := stdlib.OpenDBFromPool(db.Pool)
				defer pool.Close()
				tx, err := pool.BeginTx(t.Context(), nil)
				if err != nil {
					t.Fatal(err)
				}
				defer tx.Rollback()
				n, err = inbox.ReceiveSQL(t.Context(), tx, events...)
				if err == nil && commit {
					err = tx.Commit()
				}
				if err != nil {
					t.Fatal(err)
				}
				return n
			}

			bare := &cloudevent.Event{ID: "7", Source: "https://shop.example.com", Type: "Paid"}
			other := newEvent("a")
			other.Source = "/outbox/other" // another event with the same id
			if n := receive(false, newEvent("a")); n != 1 {
				t.Errorf("%d are new, want 1", n)
			}
			// Event "a" is new again, because its transaction was rolled back.
			if n := receive(true, newEvent("b"), newEvent("a"), newEvent("b"), bare, other); n != 4 {
				t.Errorf("%d are new, want 4", n)
			}
			if n := receive(true, newEvent("a"), newEvent("c"), bare); n != 1 {
				t.Errorf("%d are new, want 1", n)
			}
			if n := receive(true); n != 0 {
				t.Errorf("%d of nothing are new", n)
			}

			list := events(t, db)
			var ids []string
			for _, e := range list {
				_, id, _ := strings.Cut(e.Payload, `"causation_id": "`)
				ids = append(ids, id[:1])
			}
			if got := strings.Join(ids, ""); got != "ba7ac" {
				t.Fatalf("stored %s, want ba7ac", got)
			}
			if e := list[0]; e.AggregateType != "order" || e.AggregateID != newEvent("").Subject || e.EventType != "OrderPlaced" || !e.OccurredAt.Equal(newEvent("").Time) ||
				e.Payload != `{"data": {"total": 42}, "version": 2, "metadata": {"source": "/outbox/orders", "cloudevent": {"causationid": "earlier"}, "tracestate": "vendor=1", "traceparent": "`+
					newEvent("").TraceParent+`", "causation_id": "b", "correlation_id": "checkout-1"}}` {
				t.Errorf("stored %+v", e)
			}
			if e := list[2]; e.AggregateType != bare.Source || e.AggregateID != outbox.AggregateID(bare.Source, "7").String() || time.Since(e.OccurredAt).Abs() > time.Hour ||
				e.Payload != `{"data": null, "version": 1, "metadata": {"source": "https://shop.example.com", "causation_id": "7"}}` {
				t.Errorf("stored %+v", e)
			}
		})
	}
}

func TestReceiveRefuses(t *testing.T) {
	t.Parallel()
	db := pgtest.Database(t)
	for want, change := range map[string]func(e *cloudevent.Event){
		"source: is empty": func(e *cloudevent.Event) {
			e.Source = ""
			e.AggregateType = ""
		},
		"id: has 3014 bytes together with the source": func(e *cloudevent.Event) { e.ID = strings.Repeat("x", 3000) },
		"event_type: contains NUL":                    func(e *cloudevent.Event) { e.Type = "a\x00" },
		"aggregate_type: has 3000 bytes":              func(e *cloudevent.Event) { e.AggregateType = strings.Repeat("x", 3000) },
		"data: is not JSON":                           func(e *cloudevent.Event) { e.Data = []byte("{") },
		`data: string at byte 0 contains NUL`:         func(e *cloudevent.Event) { e.Data = []byte(`"\u0000"`) },
		"version: -1 is less than 1":                  func(e *cloudevent.Event) { e.Version = -1 },
		"correlation_id: is not valid UTF-8":          func(e *cloudevent.Event) { e.CorrelationID = "\xff" },
		"traceparent: contains NUL":                   func(e *cloudevent.Event) { e.TraceParent = "\x00" },
		"tracestate: contains NUL":                    func(e *cloudevent.Event) { e.TraceState = "\x00" },
		"occurred_at: is in the year 0":               func(e *cloudevent.Event) { e.Time = time.Date(0, 1, 1, 0, 0, 0, 0, time.UTC) },
	} {
		err := pgx.BeginFunc(t.Context(), db.Pool, func(tx pgx.Tx) error {
			e := newEvent("b")
			change(e)
			_, err := inbox.Receive(t.Context(), tx, newEvent("a"), e)
			if !errors.Is(err, outbox.ErrInvalidMessage) || !strings.Contains(err.Error(), "invalid message: message 1: "+want) {
				t.Errorf("got %v, want %s", err, want)
			}
			_, err = tx.Exec(t.Context(), "SELECT 1") // the transaction is still usable
			return err
		})
		if err != nil {
			t.Error(err)
		}
	}
	if list := events(t, db); len(list) > 0 {
		t.Errorf("stored %+v", list)
	}
}

// The database can store the longest values that pass validation.
func TestReceiveLongest(t *testing.T) {
	t.Parallel()
	db := pgtest.Database(t)
	random := func(n int) string { // does not compress
		var text strings.Builder
		for text.Len() < n {
			text.WriteString(outbox.AggregateID("x", text.Len()+n).String())
		}
		return text.String()[:n]
	}
	err := pgx.BeginFunc(t.Context(), db.Pool, func(tx pgx.Tx) error {
		_, err := inbox.Receive(t.Context(), tx,
			&cloudevent.Event{Source: random(1000), ID: random(1048), Type: random(2048)},
			&cloudevent.Event{Source: random(2047), ID: "1", Type: "T"},
			&cloudevent.Event{Source: "a", ID: random(2047), Type: "T", AggregateType: random(2048)})
		return err
	})
	if err != nil {
		t.Error(err)
	}
}

// Concurrent transactions that receive the same events, in any order, store each event once.
func TestReceiveAtOnce(t *testing.T) {
	t.Parallel()
	db := pgtest.Database(t)
	const (
		receivers = 8
		each      = 200
	)
	results := make(chan error, receivers)
	for r := range receivers {
		go func() {
			var list []*cloudevent.Event
			for i := range each {
				if r%2 == 1 {
					i = each - 1 - i
				}
				list = append(list, newEvent(string(rune('a'+i))))
			}
			results <- pgx.BeginFunc(t.Context(), db.Pool, func(tx pgx.Tx) error {
				_, err := inbox.Receive(t.Context(), tx, list...)
				return err
			})
		}()
	}
	for range receivers {
		if err := <-results; err != nil {
			t.Errorf("Receive: %v, want success: transactions with the same events must wait for each other", err)
		}
	}
	if n := len(events(t, db)); n != each {
		t.Errorf("stored %d events, want %d: all %d transactions received the same ones", n, each, receivers)
	}
}

// The worker deletes deduplication records after 30 days.
func TestReceivedIsForgotten(t *testing.T) {
	t.Parallel()
	db := pgtest.Database(t)
	_, err := db.Pool.Exec(t.Context(), `INSERT INTO events.outbox_received (source, id, received_at)
		SELECT '/orders', i, now() - i * interval '1 day' FROM generate_series(1, 40) i`)
	if err != nil {
		t.Fatal(err)
	}
	startWorker(t, outbox.Config{DatabaseURL: db.URL}, func(w *outbox.Worker) error {
		return w.Subscribe(outbox.AnyType, "a", outbox.HandlerFunc(func(context.Context, *outbox.Event) error { return nil }))
	})
	if _, err := db.Pool.Exec(t.Context(), "SELECT events.publish('order', 1, 'OrderPlaced')"); err != nil {
		t.Fatal(err)
	}
	pgtest.Eventually(t, func() error {
		var n int
		err := db.Pool.QueryRow(t.Context(), "SELECT count(*) FROM events.outbox_received").Scan(&n)
		if err == nil && n != 29 {
			err = fmt.Errorf("%d are remembered, want 29", n)
		}
		return err
	})
}
