package admin

import (
	"context"
	"encoding/json"

	"github.com/google/uuid"
	"github.com/jackc/pgx/v5"

	"github.com/outbox/outbox/db/eventsdb"
	"github.com/outbox/outbox/event"
	"github.com/outbox/outbox/internal/pg/pgsession"
	"github.com/outbox/outbox/sink/cloudevent"
)

// refusals are the refused messages about an aggregate. The inbox stores each as an event in an
// aggregate of its own, so only its data says what it is about.
type refusals struct {
	events     []int64  // those in events.outbox
	aggregates []string // the ids of their own aggregates, also of those that have only copies left
}

// findRefused reads all refused messages in events.outbox, and holds one at a time in memory.
func (t *traces) findRefused(ctx context.Context, tx pgx.Tx) error {
	rows, err := pgsession.Statements(tx).Query(ctx, eventsdb.RefusedMessages, event.RefusedType)
	if err != nil {
		return err
	}
	var id int64
	var own uuid.UUID
	var data []byte
	_, err = pgx.ForEachRow(rows, []any{&id, &own, &data}, func() error {
		if t.namedBy(data) {
			t.refused.events = append(t.refused.events, id)
			t.refused.aggregates = append(t.refused.aggregates, own.String())
		}
		return nil
	})
	return err
}

// namedBy reports whether data is a refused message about the aggregate.
func (a aggregate) namedBy(data []byte) bool {
	var r event.Refused
	if err := json.Unmarshal(data, &r); err != nil { // somebody else has used the event type
		return false
	}
	return cloudevent.RefusedIsAbout(r, a.kind, a.id)
}
