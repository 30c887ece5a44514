package admin

import (
	"cmp"
	"context"
	"fmt"
	"maps"
	"math"
	"slices"
	"strings"

	"github.com/outbox/outbox/db/eventsdb"
)

// Part identifies one delivery: an event and a subscriber.
type Part struct {
	Event      int64
	Subscriber string // empty: of all subscribers, or nobody subscribes to the event's type
}

// Find returns all that matches a filter, in the order of the ids, for [Retry], [Pass] and
// [Discard]. It reads a large result in several transactions, and each event in one of them.
func Find(ctx context.Context, db DB, f Filter) ([]Part, error) {
	return FindOldest(ctx, db, f, math.MaxInt)
}

// FindOldest returns what matches a filter of the oldest events that do. most limits the
// number of events, unless it is negative.
func FindOldest(ctx context.Context, db DB, f Filter, most int) (parts []Part, err error) {
	defer wrapError(&err, "find events")
	if err := f.Validate(); err != nil {
		return nil, err
	}
	if most < 0 {
		most = math.MaxInt
	}
	return findInPages(ctx, db, f, most, findPageSize)
}

// findPageSize is how many matching events one transaction finds.
const findPageSize = 15_000

// findInPages reads each page in a snapshot of its own, so that a large result does not keep one
// transaction open. It ends at the newest event of the first snapshot: publishers could outrun it.
func findInPages(ctx context.Context, db DB, f Filter, limit, pageSize int) (parts []Part, err error) {
	var after *int64
	lastID := int64(math.MaxInt64)
	collect := func(e Event) {
		if e.ID <= lastID {
			parts = append(parts, partsOf(e.ID, e.LackedBy)...)
		}
	}
	for ; limit > 0; limit -= pageSize {
		page := Page{Limit: min(limit, pageSize), After: after}
		err = withRoster(ctx, db, func(r *roster) (err error) {
			f, err = f.resolveAggregate(ctx, r.q)
			if err != nil {
				return err
			}
			f.aggregateName = "" // later pages keep this meaning
			after, err = r.scanParts(ctx, f, page, math.MaxInt64, collect)
			if err != nil || after == nil || page.After != nil {
				return err
			}
			ids, err := r.q.EventIDRange(ctx)
			lastID = ids.LastID
			return err
		})
		if err != nil || after == nil || *after >= lastID {
			break
		}
	}
	return parts, err
}

func partsOf(id int64, deliveries []Lack) (parts []Part) {
	if len(deliveries) == 0 {
		return []Part{{Event: id}}
	}
	for _, l := range deliveries {
		if part := l.part(id); !slices.Contains(parts, part) {
			parts = append(parts, part)
		}
	}
	return parts
}

// part returns where a lack is stored: in the event's own row, or under the subscriber's name.
func (l Lack) part(id int64) Part {
	if l.fromEventRow {
		return Part{Event: id}
	}
	return Part{id, l.Subscriber}
}

// StateError names events that are not in the state that [Choose] asked for.
type StateError struct {
	State      State           // that was asked for
	Subscriber string          // that was asked for
	Missing    []int64         // there is no such event
	Other      map[int64]State // by id
}

// Error names up to five of the events.
func (e *StateError) Error() string {
	var problems []string
	for _, id := range e.Missing {
		problems = append(problems, fmt.Sprintf("event %d does not exist", id))
	}
	for _, id := range slices.Sorted(maps.Keys(e.Other)) {
		if e.Subscriber != "" {
			problems = append(problems, fmt.Sprintf("event %d is not %s for subscriber %q", id, e.State, e.Subscriber))
		} else {
			problems = append(problems, fmt.Sprintf("event %d is %s, not %s", id, e.Other[id], e.State))
		}
	}
	const most = 5
	if more := len(problems) - most; more > 0 {
		problems = append(problems[:most], fmt.Sprintf("and so are %d more", more))
	}
	return strings.Join(problems, "; ")
}

// Choose returns what is dead, or retrying, of events with the given ids; if a subscriber is named,
// only its part. If one of the events has nothing in that state, the error is a [*StateError].
// With a subscriber, [Published] means that the subscriber has the event.
func Choose(ctx context.Context, db DB, ids []int64, state State, subscriber string) (parts []Part, err error) {
	defer wrapError(&err, "choose events")
	stateErr := &StateError{State: state, Subscriber: subscriber, Other: make(map[int64]State)}
	exists := make(map[int64]bool)
	err = withRoster(ctx, db, func(r *roster) error {
		if r.isOnlySubscriber(subscriber) {
			stateErr.Subscriber = ""
		}
		return r.forEachState(ctx, ids, false, func(s *eventState) {
			exists[s.ID] = true
			if state == Published && stateErr.Subscriber != "" && slices.Contains(s.doneBy, subscriber) {
				parts = append(parts, Part{s.ID, subscriber})
				return
			}
			matching := slices.DeleteFunc(s.outstandingFor(subscriber), func(l Lack) bool { return l.State != state })
			if len(matching) == 0 && (s.State != state || stateErr.Subscriber != "") {
				stateErr.Other[s.ID] = s.State
				return
			}
			parts = append(parts, partsOf(s.ID, matching)...)
		})
	})
	if err != nil {
		return nil, err
	}
	for _, id := range sortedUnique(ids) {
		if !exists[id] {
			stateErr.Missing = append(stateErr.Missing, id)
		}
	}
	if len(stateErr.Missing)+len(stateErr.Other) > 0 {
		return nil, stateErr
	}
	return parts, nil
}

// batchSize is how many parts one transaction changes.
const batchSize = 500

// inBatches calls act with a batch of parts at a time, in the order of their ids. Two arrays name
// them for PostgreSQL.
func inBatches(parts []Part, act func(p eventsdb.RedriveOwedParams) error) error {
	parts = slices.Compact(slices.SortedFunc(slices.Values(parts), compareParts))
	for batch := range slices.Chunk(parts, batchSize) {
		var p eventsdb.RedriveOwedParams
		for _, part := range batch {
			p.Ids = append(p.Ids, part.Event)
			p.Subscribers = append(p.Subscribers, part.Subscriber)
		}
		if err := act(p); err != nil {
			return err
		}
	}
	return nil
}

// sortedUnique sorts ids and removes repeated ones.
func sortedUnique(ids []int64) []int64 { return slices.Compact(slices.Sorted(slices.Values(ids))) }

func compareParts(a, b Part) int {
	return cmp.Or(cmp.Compare(a.Event, b.Event), strings.Compare(a.Subscriber, b.Subscriber))
}
