package tail

import (
	"context"
	"math"

	"github.com/outbox/outbox/db/eventsdb"
	"github.com/outbox/outbox/event"
	"github.com/outbox/outbox/internal/pg/pgsession"
)

// load returns the next lines with the data of their events, or fewer if the data is large. It
// leaves out events that were deleted meanwhile.
func (t *tail) load(ctx context.Context) (lines []sight, err error) {
	var ids []int64
	for _, s := range t.news {
		if s.first {
			ids = append(ids, s.row.ID)
		}
	}
	events := make(map[int64]*event.Event)
	large := int64(math.MaxInt64) // the first event whose data did not fit
	if len(ids) > 0 {
		rows, err := shownEvents(ctx, eventsdb.New(pgsession.Statements(t.conn)), ids)
		if err != nil {
			return nil, err
		}
		for _, r := range rows {
			if r.Payload == nil {
				large = r.ID
				break
			}
			events[r.ID] = eventOf(r)
		}
	}
	news := t.news
	t.news = nil
	for i, s := range news {
		if s.first {
			if s.row.ID == large {
				t.news = news[i:]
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

// shownEvents reads events with a page of payloads. One that the server cannot send shows as null.
func shownEvents(ctx context.Context, q *eventsdb.Queries, ids []int64) ([]eventsdb.ShownEventsRow, error) {
	rows, err := q.ShownEvents(ctx, eventsdb.ShownEventsParams{Ids: ids, MaxBytes: tailBytes})
	if !pgsession.Unsendable(err) {
		return rows, err
	}
	rows, err = q.ShownEvents(ctx, eventsdb.ShownEventsParams{Ids: ids})
	for i, size := 0, 0; err == nil && i < len(rows) && size < tailBytes; i++ {
		rows[i].Payload, err = q.ReadPayload(ctx, rows[i].ID)
		if pgsession.Unsendable(err) {
			rows[i].Payload = []byte("null")
			err = nil
		}
		size += len(rows[i].Payload)
	}
	return rows, err
}

// eventOf returns an event as handlers get it.
func eventOf(r eventsdb.ShownEventsRow) *event.Event {
	envelope, err := event.ParseEnvelope(r.Payload)
	if err != nil {
		envelope.Data = r.Payload
	}
	at := r.OccurredAt.Time.UTC()
	return &event.Event{
		ID: r.ID, PublicID: event.PublicID(r.Namespace, r.ID, at), AggregateType: r.AggregateType, AggregateID: r.AggregateID, Type: r.EventType,
		OccurredAt: at, Version: envelope.Version, Data: envelope.Data, Metadata: envelope.Metadata,
	}
}
