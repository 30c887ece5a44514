package inspect

import (
	"context"
	"errors"
	"maps"
	"math"
	"slices"

	"github.com/google/uuid"
	"github.com/jackc/pgx/v5"

	"github.com/outbox/outbox/internal/group/stops"
	"github.com/outbox/outbox/internal/operate/states"
	"github.com/outbox/outbox/internal/operate/transaction"
	"github.com/outbox/outbox/internal/pg/errtext"
)

// Withdrawals holds the action that has stopped each of some deliveries.
type Withdrawals map[states.Part]states.Withdrawal

// Parts returns the deliveries, sorted.
func (w Withdrawals) Parts() []states.Part {
	return slices.SortedFunc(maps.Keys(w), states.CompareParts)
}

// FindWithdrawals returns those of the given deliveries that are stopped.
func FindWithdrawals(ctx context.Context, db transaction.DB, parts []states.Part) (found Withdrawals, err error) {
	defer errtext.Wrap(&err, "find withdrawals")
	found = make(Withdrawals)
	for page := range slices.Chunk(parts, FindPageSize) {
		err := states.WithRoster(ctx, db, func(r *states.Roster) error {
			stopped, err := stops.Read(ctx, r.Queries, states.EventIDs(page))
			if err != nil {
				return err
			}
			named := make(map[int64][]string)
			for _, part := range page {
				if len(stopped.Events[part.Event]) > 0 {
					named[part.Event] = append(named[part.Event], part.Subscriber)
				}
			}
			return r.ForEachState(ctx, slices.Collect(maps.Keys(named)), false, func(s *states.Derived) {
				for _, name := range named[s.ID] {
					if w := s.WithdrawalFor(name); w != nil {
						found[states.Part{Event: s.ID, Subscriber: name}] = *w
					}
				}
			})
		})
		if err != nil {
			return nil, err
		}
	}
	return found, nil
}

// FindWithdrawn returns the withdrawn dead letters of the oldest limit events that match f, apart
// from its state.
func FindWithdrawn(ctx context.Context, db transaction.DB, f Filter, limit int) (found Withdrawals, err error) {
	defer errtext.Wrap(&err, "find withdrawals")
	f.State = states.InWithdrawal
	found = make(Withdrawals)
	err = WithScan(ctx, db, f, func(r *states.Roster, filter states.Filter) error {
		_, err := r.ScanParts(ctx, filter, states.Page{Limit: limit}, math.MaxInt64, func(e states.Event) {
			for _, l := range e.LackedBy {
				found[l.Part(e.ID)] = *l.Withdrawal
			}
			if e.Withdrawal != nil {
				found[states.Part{Event: e.ID}] = *e.Withdrawal
			}
		})
		return err
	})
	return found, err
}

// FindStopped returns the deliveries that an action still stops, and that match f apart from its
// state, or [ErrNoAction]. They name the subscribers that have them today, after any rename or
// move.
func FindStopped(ctx context.Context, db transaction.DB, action uuid.UUID, f Filter) (found Withdrawals, err error) {
	defer errtext.Wrap(&err, "read action "+action.String())
	q := transaction.Queries(db)
	ids, err := q.StoppedBy(ctx, action)
	if err == nil && len(ids) == 0 {
		_, err = q.RecordedAction(ctx, action)
	}
	if errors.Is(err, pgx.ErrNoRows) {
		return nil, ErrNoAction
	}
	if err != nil {
		return nil, err
	}

	found = make(Withdrawals)
	for page := range slices.Chunk(ids, FindPageSize) {
		err := WithScan(ctx, db, f, func(r *states.Roster, filter states.Filter) error {
			matching, err := r.Among(ctx, filter, page)
			if err != nil {
				return err
			}
			return r.ForEachState(ctx, matching, false, func(s *states.Derived) {
				for _, l := range s.Stopped(filter) {
					if l.Withdrawal.Action == action {
						found[l.Part(s.ID)] = *l.Withdrawal
					}
				}
			})
		})
		if err != nil {
			return nil, err
		}
	}
	return found, nil
}
