package admin

import (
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
