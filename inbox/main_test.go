package inbox_test

import (
	"log"
	"os"
	"testing"
	"time"

	"github.com/jackc/pgx/v5"

	"github.com/outbox/outbox"
	"github.com/outbox/outbox/inbox"
	"github.com/outbox/outbox/internal/lab/testrig/pgtest"
	"github.com/outbox/outbox/sink/cloudevent"
)

const secret = "whsec_MfKQ9r8GKYqrTwjUPD8ILPZIo2LaLaSw"

func TestMain(m *testing.M) {
	if settings := os.Getenv(bankVariable); settings != "" {
		if err := runBank(settings); err != nil {
			log.Fatal(err)
		}
		return
	}
	pgtest.Main(m)
}

// newEvent returns an event as an outbox sends it.
func newEvent(id string) *cloudevent.Event {
	return &cloudevent.Event{
		ID: id, Source: "/outbox/orders", Type: "OrderPlaced", Subject: "018f6b1e-7c5d-7e2a-8a3b-4c5d6e7f8091",
		Time: time.Date(2026, 1, 2, 3, 4, 5, 6000, time.UTC), Data: []byte(`{"total": 42}`), AggregateType: "order", Version: 2,
		CorrelationID: "checkout-1", CausationID: "earlier", TraceParent: "00-4bf92f3577b34da6a3ce929d0e0e4736-00f067aa0ba902b7-01", TraceState: "vendor=1",
	}
}

func newInbox(t testing.TB, cfg inbox.Config) *inbox.Inbox {
	t.Helper()
	in, err := inbox.New(cfg)
	if err != nil {
		t.Fatal(err)
	}
	return in
}

// storedEvent is a row of events.outbox.
type storedEvent struct {
	ID                                    int64
	AggregateType, AggregateID, EventType string
	Payload                               string
	OccurredAt                            time.Time
}

func events(t testing.TB, db *pgtest.DB) []storedEvent {
	t.Helper()
	rows, _ := db.Pool.Query(t.Context(), "SELECT id, aggregate_type, aggregate_id::text, event_type, payload::text, occurred_at FROM events.outbox ORDER BY id")
	list, err := pgx.CollectRows(rows, pgx.RowToStructByPos[storedEvent])
	if err != nil {
		t.Fatal(err)
	}
	return list
}

// startWorker runs a worker until the test ends.
func startWorker(t testing.TB, cfg outbox.Config, register func(w *outbox.Worker) error) {
	t.Helper()
	w, err := outbox.NewWorker(cfg)
	if err != nil {
		t.Fatal(err)
	}
	if err := register(w); err != nil {
		t.Fatal(err)
	}
	pgtest.Run(t, w)
}
