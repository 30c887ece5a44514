// Package aggregate identifies aggregates, and resolves names such as "order/17".
package aggregate

import (
	"context"
	"errors"

	"github.com/google/uuid"

	"github.com/outbox/outbox/event"
	"github.com/outbox/outbox/internal/pg/eventsdb"
)

// Ref identifies the entity that an event is about, such as one order.
type Ref struct {
	Type string
	ID   uuid.UUID
}

func (a Ref) String() string { return a.Type + "/" + a.ID.String() }

// ErrInvalidName completes a sentence about a name for which [ParseName] finds no candidate.
var ErrInvalidName = errors.New("is not TYPE/ID, such as customer/42")

// maxAggregateCandidates bounds the database lookups for one ambiguous aggregate name.
const maxAggregateCandidates = 32

// ParseName returns the aggregates that a name of the form TYPE/KEY can refer to, longest
// type first. The name can be ambiguous, because both types and keys may contain slashes.
func ParseName(name string) (candidates []Ref) {
	for i := len(name) - 2; i > 0 && len(candidates) < maxAggregateCandidates; i-- {
		if name[i] == '/' {
			candidates = append(candidates, Ref{name[:i], event.AggregateID(name[:i], name[i+1:])})
		}
	}
	return candidates
}

// FirstWithEvents returns the first candidate that has at least one event. The caller must have run
// TuneLookups in q's transaction.
func FirstWithEvents(ctx context.Context, q *eventsdb.Queries, candidates []Ref) (a Ref, found bool, err error) {
	for _, a := range candidates {
		found, err = q.HasAggregate(ctx, eventsdb.HasAggregateParams{AggregateType: a.Type, AggregateID: a.ID})
		if found || err != nil {
			return a, found, err
		}
	}
	return Ref{}, false, nil
}
