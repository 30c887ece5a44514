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

// refusedMessages are the refused messages about an aggregate. The inbox stores each as an event in an
// aggregate of its own, so only its data says what it is about.
type refusedMessages struct {
	eventIDs     []int64  // those in events.outbox
	aggregateIDs []string // the ids of their own aggregates, also of those that have only copies left
}

// findRefused reads all refused messages in events.outbox, and holds one at a time in memory.
func (t *eraseTarget) findRefused(ctx context.Context, tx pgx.Tx) error {
	rows, err := pgsession.Statements(tx).Query(ctx, eventsdb.RefusedMessages, event.RefusedType)
	if err != nil {
		return err
	}
	var id int64
	var aggregateID uuid.UUID
	var data []byte
	_, err = pgx.ForEachRow(rows, []any{&id, &aggregateID, &data}, func() error {
		if t.isSubjectOf(data) {
			t.refused.eventIDs = append(t.refused.eventIDs, id)
			t.refused.aggregateIDs = append(t.refused.aggregateIDs, aggregateID.String())
		}
		return nil
	})
	return err
}

// isSubjectOf reports whether data is a refused message about the aggregate.
func (a aggregate) isSubjectOf(data []byte) bool {
	var r event.Refused
	if err := json.Unmarshal(data, &r); err != nil { // somebody else has used the event type
		return false
	}
	return cloudevent.RefusedIsAbout(r, a.typ, a.id)
}
