package admin

import (
	"cmp"
	"context"
	"errors"

	"github.com/google/uuid"

	"github.com/outbox/outbox/db/eventsdb"
	"github.com/outbox/outbox/event"
)

type aggregate struct {
	kind string
	id   uuid.UUID
}

func (a aggregate) String() string { return a.kind + "/" + a.id.String() }

var errNoAggregate = errors.New("is not TYPE/ID, such as customer/42")

// mostMeanings bounds the lookups for one name.
const mostMeanings = 32

// meanings returns the aggregates that TYPE/KEY can name, the longest type first. There can be
// several, because both types and keys can contain slashes.
func meanings(name string) (all []aggregate) {
	for i := len(name) - 2; i > 0 && len(all) < mostMeanings; i-- {
		if name[i] == '/' {
			all = append(all, aggregate{name[:i], event.AggregateID(name[:i], name[i+1:])})
		}
	}
	return all
}

// firstWithEvents returns the first of some aggregates that has events. Run it after TuneLookups.
func firstWithEvents(ctx context.Context, q *eventsdb.Queries, among []aggregate) (a aggregate, found bool, err error) {
	for _, a := range among {
		found, err = q.HasAggregate(ctx, eventsdb.HasAggregateParams{AggregateType: a.kind, AggregateID: a.id})
		if found || err != nil {
			return a, found, err
		}
	}
	return aggregate{}, false, nil
}

// hashedVersion is the version of the UUIDs that [event.AggregateID] makes from keys.
const hashedVersion = 8

// addKeys fills in the own keys of the events' aggregates.
func addKeys(ctx context.Context, q *eventsdb.Queries, events []Event) error {
	var hashed []int64
	for _, e := range events {
		if e.AggregateID.Version() == hashedVersion {
			hashed = append(hashed, e.ID)
		}
	}
	if len(hashed) == 0 {
		return nil
	}
	rows, err := q.AggregateKeys(ctx, hashed)
	keys := make(map[aggregate]string)
	for _, r := range rows {
		if key := event.OwnKey(r.AggregateType, r.AggregateID, r.Key); key != "" {
			keys[aggregate{r.AggregateType, r.AggregateID}] = key
		}
	}
	for i, e := range events {
		events[i].AggregateKey = keys[aggregate{e.AggregateType, e.AggregateID}]
	}
	return err
}

// Aggregate returns the event's aggregate as [Filter.SetAggregate] takes it, such as "order/17".
func (e Event) Aggregate() string {
	return e.AggregateType + "/" + cmp.Or(e.AggregateKey, e.AggregateID.String())
}
