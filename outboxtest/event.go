package outboxtest

import (
	"context"
	"encoding/json"
	"sync/atomic"
	"testing"
	"time"

	"github.com/google/uuid"
	"github.com/jackc/pgx/v5"

	"github.com/outbox/outbox"
	"github.com/outbox/outbox/event"
)

// namespace and lastID stand in for the database when [Event] assigns ids.
var (
	namespace = uuid.New()
	lastID    atomic.Int64
)

// Event returns the event that a handler would receive for m, so that a unit test can call the
// handler directly. It needs no database. An invalid message fails the test.
func Event(t testing.TB, m outbox.Message) *outbox.Event {
	t.Helper()
	written := &insertRecorder{row: row{
		ID:         lastID.Add(1),
		Namespace:  namespace,
		OccurredAt: time.Now().Truncate(time.Microsecond),
	}}
	if _, err := outbox.PublishWithoutTransaction(t.Context(), written, m); err != nil {
		t.Fatalf("outboxtest: %v", err)
	}
	return written.event()
}

// row is a row of events.outbox, with the outbox's namespace.
type row struct {
	ID            int64
	Namespace     uuid.UUID
	AggregateType string    `json:"aggregate_type"`
	AggregateID   uuid.UUID `json:"aggregate_id"`
	EventType     string    `json:"event_type"`
	Payload       json.RawMessage
	OccurredAt    time.Time `json:"occurred_at"`
	RetryCount    int       `json:"retry_count"`
}

// event converts the row to the event that a worker would pass to handlers.
func (r *row) event() *outbox.Event {
	envelope, err := event.ParseEnvelope(r.Payload)
	if err != nil {
		envelope = event.Envelope{Data: r.Payload}
	}
	at := r.OccurredAt.UTC()
	return &outbox.Event{
		ID:            r.ID,
		PublicID:      event.PublicID(r.Namespace, envelope.Metadata.Renumbered.FirstID(r.ID), at),
		AggregateType: r.AggregateType,
		AggregateID:   r.AggregateID,
		Type:          r.EventType,
		OccurredAt:    at,
		Version:       envelope.Version,
		Data:          envelope.Data,
		Metadata:      envelope.Metadata,
		Attempt:       r.RetryCount + 1,
	}
}

// insertRecorder is a fake [outbox.Querier] that captures the row that [outbox.Publish] inserts.
type insertRecorder struct{ row }

// QueryRow records the arguments of the INSERT.
func (i *insertRecorder) QueryRow(_ context.Context, _ string, args ...any) pgx.Row {
	i.AggregateType = args[0].(string)
	i.AggregateID = uuid.MustParse(args[1].(string))
	i.EventType = args[2].(string)
	i.Payload = json.RawMessage(args[3].(string))
	if at := args[4].(*string); at != nil {
		i.OccurredAt, _ = time.Parse(time.RFC3339, *at) // Publish formatted it, so it parses.
	}
	return i
}

// Scan implements pgx.Row for the INSERT's result, the event's id.
func (i *insertRecorder) Scan(dest ...any) error {
	*dest[0].(*int64) = i.ID
	return nil
}
