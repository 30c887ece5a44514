package inspect

import (
	"context"
	"fmt"
	"maps"
	"math"
	"slices"
	"strings"

	"github.com/outbox/outbox/internal/operate/states"
	"github.com/outbox/outbox/internal/operate/transaction"
	"github.com/outbox/outbox/internal/pg/errtext"
)

// Find returns all deliveries that match f, sorted by event id. Pass them to actions.Retry,
// actions.Pass or actions.Discard. It leaves out withdrawn deliveries, unless f has
// IncludeWithdrawn or the state [states.InWithdrawal].
//
// Find reads a large result in several transactions. All parts of one event come from the same
// transaction.
func Find(ctx context.Context, db transaction.DB, f Filter) ([]states.Part, error) {
	return FindOldest(ctx, db, f, math.MaxInt)
}

// FindOldest is like [Find], but stops after the oldest limit matching events.
func FindOldest(ctx context.Context, db transaction.DB, f Filter, limit int) (parts []states.Part, err error) {
	defer errtext.Wrap(&err, "find events")
	if err := f.Validate(); err != nil {
		return nil, err
	}
	scan := func(
		r *states.Roster, ctx context.Context, filter states.Filter, p states.Page, scanLimit int64, visit func(states.Event),
	) (*int64, error) {
		filter.SkipWithdrawn = !f.IncludeWithdrawn
		return r.ScanParts(ctx, filter, p, scanLimit, visit)
	}
	return scanInPages(ctx, db, scan, f, limit, FindPageSize)
}

// FindPageSize is how many matching events [Find] reads in one transaction.
const FindPageSize = 15_000

// pageScan is a method such as [states.Roster.ScanParts].
type pageScan func(*states.Roster, context.Context, states.Filter, states.Page, int64, func(states.Event)) (*int64, error)

// scanInPages reads each page in its own transaction, so that a large result does not keep a
// snapshot open for long. It stops at the newest event that the first transaction saw. Otherwise
// busy publishers could keep it running forever.
func scanInPages(ctx context.Context, db transaction.DB, scan pageScan, f Filter, limit, pageSize int) (parts []states.Part, err error) {
	var after *int64
	lastID := int64(math.MaxInt64)
	collect := func(e states.Event) {
		if e.ID <= lastID {
			parts = append(parts, states.PartsOf(e.ID, e.LackedBy)...)
		}
	}

	for ; limit > 0; limit -= pageSize {
		page := states.Page{Limit: min(limit, pageSize), After: after}
		err = WithScan(ctx, db, f, func(r *states.Roster, filter states.Filter) (err error) {
			// Pin the resolved aggregate, so that later pages cannot resolve the name differently.
			f.AggregateType = filter.AggregateType
			f.AggregateID = filter.AggregateID
			f.aggregateName = ""
			after, err = scan(r, ctx, filter, page, math.MaxInt64, collect)
			if err != nil || after == nil || page.After != nil {
				return err
			}

			// This is the first of several pages, so record where to stop.
			ids, err := r.Queries.EventIDRange(ctx)
			lastID = ids.LastID
			return err
		})
		if err != nil || after == nil || *after >= lastID {
			break
		}
	}
	return parts, err
}

// StateError is returned by [Choose] if events do not exist, or are not in the requested state.
type StateError struct {
	State      states.State           // the requested state
	Subscriber string                 // the requested subscriber, if any
	Missing    []int64                // ids that do not exist
	Other      map[int64]states.State // the actual state of each mismatched event, by id
}

// Error describes up to five of the events.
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

	const maxListed = 5
	if more := len(problems) - maxListed; more > 0 {
		problems = append(problems[:maxListed], fmt.Sprintf("and %d more", more))
	}
	return strings.Join(problems, "; ")
}

// Choose returns the deliveries of the given events that are in state, usually [states.Dead] or
// [states.Retrying]. If subscriber is not empty, it returns only that subscriber's deliveries, and
// [states.Published] means that the subscriber is done with the event.
//
// If any of the events has no matching delivery, Choose returns no parts and a [*StateError].
func Choose(ctx context.Context, db transaction.DB, ids []int64, state states.State, subscriber string) (parts []states.Part, err error) {
	defer errtext.Wrap(&err, "choose events")
	stateErr := &StateError{State: state, Subscriber: subscriber, Other: make(map[int64]states.State)}
	exists := make(map[int64]bool)
	err = states.WithRoster(ctx, db, func(r *states.Roster) error {
		if r.IsOnlySubscriber(subscriber) {
			stateErr.Subscriber = ""
		}
		return r.ForEachState(ctx, ids, false, func(s *states.Derived) {
			exists[s.ID] = true
			if state == states.Published && stateErr.Subscriber != "" && slices.Contains(s.DoneBy, subscriber) {
				parts = append(parts, states.Part{Event: s.ID, Subscriber: subscriber})
				return
			}
			matching := slices.DeleteFunc(s.OutstandingFor(subscriber), func(l states.Delivery) bool {
				return l.State != state
			})
			if len(matching) == 0 && (s.State != state || stateErr.Subscriber != "") {
				stateErr.Other[s.ID] = s.State
				return
			}
			parts = append(parts, states.PartsOf(s.ID, matching)...)
		})
	})
	if err != nil {
		return nil, err
	}

	stateErr.Missing = slices.DeleteFunc(states.SortedUnique(ids), func(id int64) bool { return exists[id] })
	if len(stateErr.Missing)+len(stateErr.Other) > 0 {
		return nil, stateErr
	}
	return parts, nil
}
