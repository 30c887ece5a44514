package inspect

import (
	"context"

	"github.com/outbox/outbox/event"
	"github.com/outbox/outbox/internal/operate/aggregate"
	"github.com/outbox/outbox/internal/operate/states"
	"github.com/outbox/outbox/internal/operate/transaction"
	"github.com/outbox/outbox/internal/pg/errtext"
	"github.com/outbox/outbox/internal/pg/eventsdb"
)

// Read returns the events with the given ids, sorted by id and without payloads. It skips ids that
// do not exist.
func Read(ctx context.Context, db transaction.DB, ids []int64) (events []states.Event, err error) {
	defer errtext.Wrap(&err, "read events")
	err = states.WithRoster(ctx, db, func(r *states.Roster) (err error) {
		events, err = readEvents(ctx, r, ids)
		return err
	})
	return events, err
}

func readEvents(ctx context.Context, r *states.Roster, ids []int64) ([]states.Event, error) {
	events := make([]states.Event, 0, len(ids))
	if err := r.ForEachState(ctx, ids, false, func(s *states.Derived) { events = append(events, s.Event) }); err != nil {
		return events, err
	}
	return events, addAggregateKeys(ctx, r.Queries, events)
}

// hashedUUIDVersion is the version of the UUIDs that [event.AggregateID] derives from keys.
const hashedUUIDVersion = 8

// addAggregateKeys fills in the AggregateKey of each event. The key is stored in the payload, so it
// is read only for aggregates whose id was derived from a key.
func addAggregateKeys(ctx context.Context, q *eventsdb.Queries, events []states.Event) error {
	var hashed []int64
	for _, e := range events {
		if e.AggregateID.Version() == hashedUUIDVersion {
			hashed = append(hashed, e.ID)
		}
	}
	if len(hashed) == 0 {
		return nil
	}

	rows, err := q.AggregateKeys(ctx, hashed)
	keys := make(map[aggregate.Ref]string)
	for _, r := range rows {
		if key := event.OwnKey(r.AggregateType, r.AggregateID, r.Key); key != "" {
			keys[aggregate.Ref{Type: r.AggregateType, ID: r.AggregateID}] = key
		}
	}
	for i, e := range events {
		events[i].AggregateKey = keys[aggregate.Ref{Type: e.AggregateType, ID: e.AggregateID}]
	}
	return err
}
