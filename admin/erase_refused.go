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

// refusedMessages identifies the incoming messages about an aggregate that the inbox refused. The
// inbox stores each one as an event in a separate aggregate. So [Erase] has to inspect the event's
// data to learn what the message is about.
type refusedMessages struct {
	// eventIDs lists the messages that are still in events.outbox.
	eventIDs []int64
	// aggregateIDs lists the aggregates under which the messages were stored, including messages of
	// which only copies remain.
	aggregateIDs []string
}

// findRefused adds the refused messages about the target to t.refused. It has to read all refused
// messages in events.outbox, so it streams the rows instead of loading them at once.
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
	if err := json.Unmarshal(data, &r); err != nil {
		// Another publisher has used the event type of refused messages for its own data.
		return false
	}
	return cloudevent.RefusedIsAbout(r, a.typ, a.id)
}
