// Package stops reads and writes the deliveries that operators have passed, withdrawn or discarded.
// db/schema/07_stops.sql defines their table.
package stops

import (
	"context"
	"maps"
	"slices"
	"time"

	"github.com/google/uuid"

	"github.com/outbox/outbox/internal/pg/eventsdb"
)

// State says what has become of a stopped delivery.
type State string

// The states of a [Stop].
const (
	Dead      State = "dead"      // it is a dead letter
	Discarded State = "discarded" // it has no dead letter, and the subscriber has never had the event
	Barred    State = "barred"    // the subscriber lacks nothing, but no replay may send the event
	Spared    State = "spared"    // it is not stopped, whatever applies to the whole event
)

// Whole is the name under which an event is stopped for each subscriber without a stop of its own.
const Whole = ""

// Stop is one row of the table. The zero value stands for a missing row.
type Stop struct {
	State  State
	Action uuid.UUID
	By     string    // the action's operator; only [ReadWithOperators] sets it
	At     time.Time // the action's time; only [ReadWithOperators] sets it
}

// Applies reports whether actions by filter must skip the delivery.
func (s Stop) Applies() bool { return s.State != "" && s.State != Spared }

// Withholds reports whether an undo has to make the delivery.
func (s Stop) Withholds() bool { return s.State == Dead || s.State == Discarded }

// As returns s in another state.
func (s Stop) As(state State) Stop { return Stop{State: state, Action: s.Action} }

// Event holds the stops of one event, by subscriber.
type Event map[string]Stop

// Of returns the subscriber's own stop, or else that of the whole event.
func (e Event) Of(subscriber string) Stop {
	if own, found := e[subscriber]; found {
		return own
	}
	return e[Whole]
}

// IsWithheld reports whether a subscriber has a stop of its own that withholds the event.
func (e Event) IsWithheld() bool {
	for name, stop := range e {
		if name != Whole && stop.Withholds() {
			return true
		}
	}
	return false
}

// Set holds the stops of some events, and collects changes to them.
type Set struct {
	Events  map[int64]Event
	changed map[key]bool
}

type key struct {
	id         int64
	subscriber string
}

// Read returns the stops of the given events. Lock the events first, if you will change the stops.
func Read(ctx context.Context, q *eventsdb.Queries, ids []int64) (*Set, error) {
	s := &Set{Events: make(map[int64]Event), changed: make(map[key]bool)}
	rows, err := q.StopsOf(ctx, ids)
	for _, row := range rows {
		s.event(row.OutboxID)[row.Subscriber] = Stop{State: State(row.State), Action: row.Action}
	}
	return s, err
}

// ReadWithOperators is like [Read], but also looks up the actions in the operators' log.
func ReadWithOperators(ctx context.Context, q *eventsdb.Queries, ids []int64) (*Set, error) {
	s, err := Read(ctx, q, ids)
	if err != nil || len(s.Events) == 0 {
		return s, err
	}
	logged := make(map[uuid.UUID]eventsdb.OperatorsOfRow)
	for _, e := range s.Events {
		for _, stop := range e {
			logged[stop.Action] = eventsdb.OperatorsOfRow{}
		}
	}
	rows, err := q.OperatorsOf(ctx, slices.Collect(maps.Keys(logged)))
	for _, row := range rows {
		logged[row.ID] = row
	}
	for _, e := range s.Events {
		for name, stop := range e {
			e[name] = Stop{stop.State, stop.Action, logged[stop.Action].Operator, logged[stop.Action].DoneAt.Time.UTC()}
		}
	}
	return s, err
}

func (s *Set) event(id int64) Event {
	if s.Events[id] == nil {
		s.Events[id] = make(Event)
	}
	return s.Events[id]
}

// Put replaces a subscriber's stop.
func (s *Set) Put(id int64, subscriber string, stop Stop) {
	s.event(id)[subscriber] = stop
	s.changed[key{id, subscriber}] = true
}

// Lift ends the stop that withholds an event from a subscriber, and reports whether there was one.
// Once the event is withheld from nobody, it ends the action's other stops of the event too. If
// another action has barred the event, that then keeps it from later subscribers.
func (s *Set) Lift(id int64, subscriber string) bool {
	e := s.Events[id]
	lifted := e.Of(subscriber)
	if !lifted.Withholds() {
		return false
	}
	s.Put(id, subscriber, lifted.As(Spared))
	if e.IsWithheld() {
		return true
	}
	wasWhole := e[Whole].Withholds()
	for name, stop := range e {
		if stop.Withholds() || stop.Applies() && stop.Action == lifted.Action {
			s.Put(id, name, stop.As(Spared))
		}
	}
	for _, stop := range e {
		if wasWhole && stop.State == Barred {
			s.Put(id, Whole, stop)
		}
	}
	return true
}

// Store writes the changes.
func (s *Set) Store(ctx context.Context, q *eventsdb.Queries) error {
	var p eventsdb.StoreStopsParams
	for k := range s.changed {
		stop := s.Events[k.id][k.subscriber]
		p.Ids = append(p.Ids, k.id)
		p.Subscribers = append(p.Subscribers, k.subscriber)
		p.States = append(p.States, string(stop.State))
		p.Actions = append(p.Actions, stop.Action)
	}
	if len(p.Ids) == 0 {
		return nil
	}
	return q.StoreStops(ctx, p)
}
