package admin

import (
	"context"
	"fmt"
	"maps"
	"math"
	"slices"

	"github.com/google/uuid"

	"github.com/outbox/outbox/admin/internal/states"
	"github.com/outbox/outbox/admin/internal/transaction"
	"github.com/outbox/outbox/internal/pg/once"
)

// UndeliveredStates lists the states that [FindUndelivered] accepts.
var UndeliveredStates = []State{Retrying, Pending, Waiting, Held, Unpublished, InReplay}

// FindUndelivered returns the deliveries that match f, for [Withdraw]. It never returns a dead
// letter, or an event that has no subscriber.
//
// f.State must be one of [UndeliveredStates], and applies to each delivery separately. So [Pending]
// finds an event's pending deliveries even if another subscriber has failed it.
//
// If ids are given, they replace all conditions of f except State and Subscriber. If one of those
// events has no matching delivery, the error is a [*StateError].
func FindUndelivered(ctx context.Context, db DB, f Filter, ids ...int64) (parts []Part, err error) {
	defer wrapError(&err, "find undelivered events")
	if !slices.Contains(UndeliveredStates, f.State) {
		return nil, fmt.Errorf("the state %q is not one of %v", f.State, UndeliveredStates)
	}
	if len(ids) > 0 {
		return chooseUndeliveredIn(ctx, db, ids, f.State, f.Subscriber)
	}

	conditions := f
	conditions.State = ""
	if err := conditions.Validate(); err != nil {
		return nil, err
	}
	return scanInPages(ctx, db, (*states.Roster).ScanUndelivered, f, math.MaxInt, findPageSize)
}

// chooseUndeliveredIn is [FindUndelivered] for ids.
func chooseUndeliveredIn(ctx context.Context, db DB, ids []int64, state State, subscriber string) (parts []Part, err error) {
	stateErr := &StateError{State: state, Subscriber: subscriber, Other: make(map[int64]State)}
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
			parts = append(parts, partsOf(e.ID, e.LackedBy)...)
			delete(unmatched, e.ID)
		}
		return r.ForEachState(ctx, slices.Collect(maps.Keys(unmatched)), false, func(s *states.Derived) {
			stateErr.Other[s.ID] = State(s.State)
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

// Withdrawn is the result of [Withdraw].
type Withdrawn struct {
	// Action is the id to pass to [PartsOfAction].
	Action uuid.UUID
	// Parts counts the new dead letters.
	Parts int
}

// Withdraw is like [PassUndelivered], but also returns the id by which the withdrawal can be
// undone: pass the result of [PartsOfAction] to [Retry]. Use [FindUndelivered] to get the parts.
//
// Withdraw commits in batches, so [Pause] the subscribers first. Even after an error, the result
// counts the batches that were committed.
func Withdraw(ctx context.Context, db DB, parts []Part, o Order) (done Withdrawn, err error) {
	defer wrapError(&err, "pass")
	done.Action = once.ActionID(ctx)
	done.Parts, err = o.pass(ctx, db, done.Action, parts, true)
	return done, err
}

// PartsOfAction returns the deliveries that an action has changed, whatever their state is now, or
// [ErrNoAction]. Subscribers have the names that they had then.
func PartsOfAction(ctx context.Context, db DB, action uuid.UUID) (parts []Part, err error) {
	defer wrapError(&err, "read action "+action.String())
	batches, err := transaction.Queries(db).BatchesOfAction(ctx, action)
	if err != nil {
		return nil, err
	}
	if len(batches) == 0 {
		return nil, ErrNoAction
	}
	for _, batch := range batches {
		for i, subscriber := range batch.Subscribers {
			parts = append(parts, Part{batch.OutboxIds[i], subscriber})
		}
	}
	return parts, nil
}
