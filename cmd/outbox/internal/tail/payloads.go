package tail

import (
	"context"
	"math"

	"github.com/outbox/outbox/event"
	"github.com/outbox/outbox/internal/pg/eventsdb"
	"github.com/outbox/outbox/internal/pg/pgsession"
)

// takePending dequeues pending lines and attaches their payloads, up to pageBytes. It drops events
// that have been deleted in the meantime.
func (t *tail) takePending(ctx context.Context) (lines []stateLine, err error) {
	var ids []int64
	for _, s := range t.pending {
		if s.first {
			ids = append(ids, s.row.ID)
		}
	}

	events := make(map[int64]*event.Event)
	firstOmitted := int64(math.MaxInt64) // the first event whose data did not fit
	if len(ids) > 0 {
		rows, err := readPayloads(ctx, eventsdb.New(pgsession.Statements(t.conn)), ids)
		if err != nil {
			return nil, err
		}
		for _, r := range rows {
			if r.Payload == nil {
				firstOmitted = r.ID
				break
			}
			events[r.ID] = eventOf(r)
		}
	}

	pending := t.pending
	t.pending = nil
	for i, s := range pending {
		if s.first {
			if s.row.ID == firstOmitted {
				t.pending = pending[i:]
				break
			}
			s.event = events[s.row.ID]
			if s.event == nil {
				continue
			}
		}
		lines = append(lines, s)
	}
	return lines, nil
}

// readPayloads reads events with up to pageBytes of payloads. A payload that the server cannot send
// becomes JSON null.
func readPayloads(ctx context.Context, q *eventsdb.Queries, ids []int64) ([]eventsdb.ShownEventsRow, error) {
	rows, err := q.ShownEvents(ctx, eventsdb.ShownEventsParams{Ids: ids, MaxBytes: pageBytes})
	if !pgsession.Unsendable(err) {
		return rows, err
	}

	// Read the payloads one by one, to isolate the one that cannot be sent.
	rows, err = q.ShownEvents(ctx, eventsdb.ShownEventsParams{Ids: ids})
	size := 0
	for i := 0; err == nil && i < len(rows) && size < pageBytes; i++ {
		rows[i].Payload, err = q.ReadPayload(ctx, rows[i].ID)
		if pgsession.Unsendable(err) {
			rows[i].Payload = []byte("null")
			err = nil
		}
		size += len(rows[i].Payload)
	}
	return rows, err
}

// eventOf converts a row to the event that a handler would receive.
func eventOf(r eventsdb.ShownEventsRow) *event.Event {
	envelope, err := event.ParseEnvelope(r.Payload)
	if err != nil {
		envelope.Data = r.Payload
	}
	at := r.OccurredAt.Time.UTC()
	return &event.Event{
		ID:            r.ID,
		PublicID:      event.PublicID(r.Namespace, envelope.Metadata.Renumbered.FirstID(r.ID), at),
		AggregateType: r.AggregateType,
		AggregateID:   r.AggregateID,
		Type:          r.EventType,
		OccurredAt:    at,
		Version:       envelope.Version,
		Data:          envelope.Data,
		Metadata:      envelope.Metadata,
	}
}
