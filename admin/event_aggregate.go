package admin

import (
	"cmp"
	"context"
	"errors"

	"github.com/google/uuid"

	"github.com/outbox/outbox/db/eventsdb"
	"github.com/outbox/outbox/event"
)

// aggregate identifies the entity that an event is about, such as one order.
type aggregate struct {
	typ string
	id  uuid.UUID
}

func (a aggregate) String() string { return a.typ + "/" + a.id.String() }

var errInvalidAggregate = errors.New("is not TYPE/ID, such as customer/42")

// maxAggregateCandidates bounds the database lookups for one ambiguous aggregate name.
const maxAggregateCandidates = 32

// parseAggregateName returns the aggregates that a name of the form TYPE/KEY can refer to, longest
// type first. The name can be ambiguous, because both types and keys may contain slashes.
func parseAggregateName(name string) (candidates []aggregate) {
	for i := len(name) - 2; i > 0 && len(candidates) < maxAggregateCandidates; i-- {
		if name[i] == '/' {
			candidates = append(candidates, aggregate{name[:i], event.AggregateID(name[:i], name[i+1:])})
		}
	}
	return candidates
}

// firstWithEvents returns the first candidate that has at least one event. The caller must have run
// TuneLookups in q's transaction.
func firstWithEvents(ctx context.Context, q *eventsdb.Queries, candidates []aggregate) (a aggregate, found bool, err error) {
	for _, a := range candidates {
		found, err = q.HasAggregate(ctx, eventsdb.HasAggregateParams{AggregateType: a.typ, AggregateID: a.id})
		if found || err != nil {
			return a, found, err
		}
	}
	return aggregate{}, false, nil
}

// hashedUUIDVersion is the version of the UUIDs that [event.AggregateID] derives from keys.
const hashedUUIDVersion = 8

// addAggregateKeys fills in the AggregateKey of each event. The key is stored in the payload, so it
// is read only for aggregates whose id was derived from a key.
func addAggregateKeys(ctx context.Context, q *eventsdb.Queries, events []Event) error {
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

// Aggregate returns the name of the event's aggregate, such as "order/17", in the form that
// [Filter.SetAggregate] accepts.
func (e Event) Aggregate() string {
	return e.AggregateType + "/" + cmp.Or(e.AggregateKey, e.AggregateID.String())
}
