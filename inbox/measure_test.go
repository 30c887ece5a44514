package inbox_test

import (
	"flag"
	"fmt"
	"io"
	"net/http"
	"slices"
	"testing"
	"time"

	"github.com/jackc/pgx/v5"

	"github.com/outbox/outbox"
	"github.com/outbox/outbox/inbox"
	"github.com/outbox/outbox/internal/lab/testrig/pgtest"
)

var measured = flag.Bool("measure", false, "measure the way from one database to the other")

// amount returns n for a measurement, and a small part of it otherwise.
func amount(n int) int {
	if *measured {
		return n
	}
	return n / 100
}

func wantStored(t *testing.T, db *pgtest.DB, want int) {
	t.Helper()
	pgtest.Eventually(t, func() error {
		var got int
		err := db.Pool.QueryRow(t.Context(), "SELECT count(*) FROM events.outbox").Scan(&got)
		if err == nil && got != want {
			err = fmt.Errorf("%d events are stored, want %d", got, want)
		}
		return err
	})
}

const backlog = 20_000

const insertMany = `
	INSERT INTO events.outbox (aggregate_type, aggregate_id, event_type, payload)
	SELECT 'account', lpad(to_hex(i % $2::int), 32, '0')::uuid, 'Moved', jsonb_build_object('version', 1, 'data', repeat('x', 200))
	FROM generate_series(1, $1::int) i`

// TestMeasure measures the time from a commit in one database to the commit in the other, and how
// many events a second take that way. The floor is a receiver that stores nothing. Without the
// flag it sends few events, and only checks that each arrives once.
//
//	go test ./inbox -run TestMeasure -v -args -measure
func TestMeasure(t *testing.T) {
	t.Run("latency", measureLatency)
	for _, aggregates := range []int{1000, 10} {
		t.Run(fmt.Sprintf("throughput of %d aggregates", aggregates), func(t *testing.T) {
			measureThroughput(t, "HTTP alone", aggregates, http.HandlerFunc(func(w http.ResponseWriter, r *http.Request) {
				_, _ = io.Copy(io.Discard, r.Body)
				w.WriteHeader(http.StatusNoContent)
			}))
			to := pgtest.Database(t)
			measureThroughput(t, "inbox", aggregates, newInbox(t, inbox.Config{DB: to.Pool, Secrets: []string{secret}}))
			wantStored(t, to, amount(backlog))
		})
	}
}

func measureLatency(t *testing.T) {
	from := pgtest.Database(t)
	to := pgtest.Database(t)
	address := serve(t, newInbox(t, inbox.Config{DB: to.Pool, Secrets: []string{secret}}))
	startWorker(t, outbox.Config{DatabaseURL: from.URL}, sendTo(t, address, false))
	publisher := from.Connect(t)
	watcher := to.Connect(t)
	// The commit in the other database notifies the watcher: nobody polls.
	_, err := watcher.Exec(t.Context(), `
		CREATE FUNCTION arrived() RETURNS TRIGGER LANGUAGE plpgsql AS 'BEGIN NOTIFY arrived; RETURN NULL; END';
		CREATE TRIGGER arrived AFTER INSERT ON events.outbox FOR EACH STATEMENT EXECUTE FUNCTION arrived(); LISTEN arrived`)
	if err != nil {
		t.Fatal(err)
	}
	var took []time.Duration
	for n := range amount(600) {
		time.Sleep(2 * time.Millisecond) // idle
		publish(t, publisher, 1, 1)
		committed := time.Now()
		if _, err := watcher.WaitForNotification(t.Context()); err != nil {
			t.Fatal(err)
		}
		if n >= amount(100) {
			took = append(took, time.Since(committed))
		}
	}
	wantStored(t, to, amount(600))
	slices.Sort(took)
	t.Logf("p50 %s, p99 %s", took[len(took)/2], took[len(took)*99/100])
}

func measureThroughput(t *testing.T, name string, aggregates int, receiver http.Handler) {
	events := amount(backlog)
	from := pgtest.Database(t)
	publish(t, from.Connect(t), events, aggregates)
	answered := make(chan struct{}, events)
	address := serve(t, http.HandlerFunc(func(w http.ResponseWriter, r *http.Request) {
		receiver.ServeHTTP(w, r)
		answered <- struct{}{}
	}))
	startWorker(t, outbox.Config{DatabaseURL: from.URL}, sendTo(t, address, false))
	began := time.Now()
	for range events {
		<-answered
	}
	t.Logf("%s: %.0f events a second", name, float64(events)/time.Since(began).Seconds())
}

func publish(t *testing.T, conn *pgx.Conn, events, aggregates int) {
	t.Helper()
	if _, err := conn.Exec(t.Context(), insertMany, events, aggregates); err != nil {
		t.Fatal(err)
	}
}
