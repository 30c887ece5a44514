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

// namespace and lastID are those of an outbox that exists only here.
var (
	namespace = uuid.New()
	lastID    atomic.Int64
)

// Event returns the event that a handler gets for a message, for a test of the handler alone. It
// needs no database.
func Event(t testing.TB, m outbox.Message) *outbox.Event {
	t.Helper()
	written := &insert{row: row{ID: lastID.Add(1), Namespace: namespace, OccurredAt: time.Now().Truncate(time.Microsecond)}}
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

// event returns the row as a worker shows it to handlers.
func (r *row) event() *outbox.Event {
	envelope, err := event.ParseEnvelope(r.Payload)
	if err != nil {
		envelope = event.Envelope{Data: r.Payload}
	}
	at := r.OccurredAt.UTC()
	return &outbox.Event{
		ID: r.ID, PublicID: event.PublicID(r.Namespace, r.ID, at), AggregateType: r.AggregateType, AggregateID: r.AggregateID,
		Type: r.EventType, OccurredAt: at, Version: envelope.Version, Data: envelope.Data, Metadata: envelope.Metadata, Attempt: r.RetryCount + 1,
	}
}

// insert takes the place of a database: it keeps the row that [outbox.Publish] would insert.
type insert struct{ row }

// QueryRow takes the arguments of the INSERT.
func (i *insert) QueryRow(_ context.Context, _ string, args ...any) pgx.Row {
	i.AggregateType = args[0].(string)
	i.AggregateID = uuid.MustParse(args[1].(string))
	i.EventType = args[2].(string)
	i.Payload = json.RawMessage(args[3].(string))
	if at := args[4].(*string); at != nil {
		i.OccurredAt, _ = time.Parse(time.RFC3339, *at) // Publish has made it
	}
	return i
}

// Scan returns the id.
func (i *insert) Scan(dest ...any) error {
	*dest[0].(*int64) = i.ID
	return nil
}
