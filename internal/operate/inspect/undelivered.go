package inspect

import (
	"context"
	"errors"
	"fmt"
	"maps"
	"math"
	"slices"
	"strings"

	"github.com/outbox/outbox/internal/lib/words"
	"github.com/outbox/outbox/internal/operate/states"
	"github.com/outbox/outbox/internal/operate/transaction"
	"github.com/outbox/outbox/internal/pg/errtext"
)

// UndeliveredStates lists the states that [FindUndelivered] accepts.
var UndeliveredStates = []states.State{states.Retrying, states.Pending, states.Waiting, states.Held, states.Unpublished, states.InReplay, states.All}

// FindUndelivered returns the deliveries that match f, for actions.Withdraw. They include those
// that only a later deploy would make: of a dropped type, for a standby or a missing subscriber,
// and of an event without a subscriber. It returns other dead letters only for [states.InReplay]
// and [states.All]. The latter also returns the deliveries that a replay would repeat.
//
// f.State must be one of [UndeliveredStates], and applies to each delivery separately. So
// [states.Pending] finds an event's pending deliveries even if another subscriber has failed it.
//
// If ids are given, they replace all conditions of f except State and Subscriber. If one of those
// events has no matching delivery, the error is a [*StateError].
func FindUndelivered(ctx context.Context, db transaction.DB, f Filter, ids ...int64) (parts []states.Part, err error) {
	defer errtext.Wrap(&err, "find undelivered events")
	if len(ids) > 0 {
		f = Filter{State: f.State, Subscriber: f.Subscriber}
	}
	if err := f.validateUndelivered(); err != nil {
		return nil, err
	}
	if len(ids) > 0 {
		return chooseUndeliveredIn(ctx, db, ids, f.State, f.Subscriber)
	}
	return scanInPages(ctx, db, (*states.Roster).ScanUndelivered, f, math.MaxInt, FindPageSize)
}

// FindDelivered returns the matches of f that subscribers have received, and that a replay would
// repeat, newest first. It examines [LookAtMost] events beyond skip, and returns those of up to
// [FindPageSize] events. complete is false if it has stopped early.
func FindDelivered(ctx context.Context, db transaction.DB, f Filter, skip int) (parts []states.Part, complete bool, err error) {
	defer errtext.Wrap(&err, "find delivered events")
	err = WithScan(ctx, db, f, func(r *states.Roster, filter states.Filter) error {
		collect := func(e states.Event) { parts = append(parts, states.PartsOf(e.ID, e.LackedBy)...) }
		next, err := r.ScanDelivered(ctx, filter, states.Page{Limit: FindPageSize, Newest: true}, int64(skip+LookAtMost), collect)
		complete = next == nil
		return err
	})
	return parts, complete, err
}

// HasUndelivered reports whether [FindUndelivered] would find a delivery among the newest events.
// It examines no more of them than [List] does for one page.
func HasUndelivered(ctx context.Context, db transaction.DB, f Filter) (found bool, err error) {
	defer errtext.Wrap(&err, "find undelivered events")
	if err := f.validateUndelivered(); err != nil {
		return false, err
	}
	err = WithScan(ctx, db, f, func(r *states.Roster, filter states.Filter) error {
		_, err := r.ScanUndelivered(ctx, filter, states.Page{Limit: 1, Newest: true}, LookAtMost, func(states.Event) { found = true })
		return err
	})
	return found, err
}

func (f Filter) validateUndelivered() error {
	if !slices.Contains(UndeliveredStates, f.State) {
		return fmt.Errorf("the state %q is not one of %v", f.State, UndeliveredStates)
	}
	return f.Validate()
}

// chooseUndeliveredIn is [FindUndelivered] for ids.
func chooseUndeliveredIn(ctx context.Context, db transaction.DB, ids []int64, state states.State, subscriber string) (parts []states.Part, err error) {
	stateErr := &StateError{State: state, Subscriber: subscriber, Other: make(map[int64]states.State)}
	unmatched := make(map[int64]bool)
	for _, id := range ids {
		unmatched[id] = true
	}
	err = states.WithRoster(ctx, db, func(r *states.Roster) error {
		found, err := r.MatchingUndelivered(ctx, states.Filter{State: states.State(state), Subscriber: subscriber}, ids)
		if err != nil {
			return err
		}
		for _, e := range found {
			parts = append(parts, states.PartsOf(e.ID, e.LackedBy)...)
			delete(unmatched, e.ID)
		}
		return r.ForEachState(ctx, slices.Collect(maps.Keys(unmatched)), false, func(s *states.Derived) {
			stateErr.Other[s.ID] = s.State
			delete(unmatched, s.ID)
		})
	})
	if err != nil {
		return nil, err
	}
	stateErr.Missing = slices.Sorted(maps.Keys(unmatched))
	if len(stateErr.Missing)+len(stateErr.Other) > 0 {
		return nil, stateErr
	}
	return parts, nil
}

// ErrSeveralSubscribers means that [ChooseUndelivered] needs the name of a subscriber.
var ErrSeveralSubscribers = errors.New("name one subscriber")

// ChooseUndelivered returns the deliveries of the given events for actions.Pass. If
// subscriber is empty, it chooses an event's retrying deliveries, or else the only one that is
// undelivered.
//
// It returns [ErrSeveralSubscribers] if that choice is ambiguous, and a [*StateError] if an event
// is missing, delivered or dead.
func ChooseUndelivered(ctx context.Context, db transaction.DB, ids []int64, subscriber string) (parts []states.Part, err error) {
	stateErr := &StateError{State: "waiting or retrying", Subscriber: subscriber, Other: make(map[int64]states.State)}
	exists := make(map[int64]bool)
	var ambiguous error
	err = states.WithRoster(ctx, db, func(r *states.Roster) error {
		return r.ForEachState(ctx, ids, false, func(s *states.Derived) {
			exists[s.ID] = true
			deliveries := s.OutstandingFor(subscriber)
			var retrying []states.Delivery
			var waiting []string
			for _, l := range deliveries {
				if l.State == states.Retrying {
					retrying = append(retrying, l)
				} else if l.State == states.Waiting && l.Subscriber != "" {
					waiting = append(waiting, l.Subscriber)
				}
			}
			switch {
			case len(retrying) > 0:
				parts = append(parts, states.PartsOf(s.ID, retrying)...)
			case len(waiting) == 0:
				stateErr.Other[s.ID] = s.State
			case len(deliveries) == 1: // Dead letters count, so that a repeated call hits nobody else.
				parts = append(parts, states.Part{Event: s.ID, Subscriber: waiting[0]})
			default:
				ambiguous = fmt.Errorf("event %d waits for %s: %w", s.ID, words.Clean(strings.Join(waiting, ", ")), ErrSeveralSubscribers)
			}
		})
	})
	stateErr.Missing = slices.DeleteFunc(states.SortedUnique(ids), func(id int64) bool { return exists[id] })
	switch {
	case err != nil:
		return nil, fmt.Errorf("choose events: %w", err)
	case len(stateErr.Missing)+len(stateErr.Other) > 0:
		return nil, stateErr
	case ambiguous != nil:
		return nil, ambiguous
	}
	return parts, nil
}
