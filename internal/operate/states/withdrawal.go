package states

import (
	"context"
	"slices"
	"time"

	"github.com/google/uuid"

	"github.com/outbox/outbox/internal/group/stops"
	"github.com/outbox/outbox/internal/lib/groups"
)

// Withdrawal is the action that has stopped a delivery: a withdrawal, a pass or a discard.
type Withdrawal struct {
	// Action is the id to pass to inspect.FindStopped.
	Action uuid.UUID `json:"action"`
	// By names the operator.
	By string `json:"by"`
	// At is when the action began.
	At time.Time `json:"at"`
	// Discarded is true if the delivery's dead letter has been discarded.
	Discarded bool `json:"discarded,omitempty"`
	// DeadLetter is true if the delivery has a dead letter, so that actions.Retry gets it back.
	// Otherwise actions.ResendParts does.
	DeadLetter bool `json:"dead_letter"`
	// Barred is true if the subscriber lacks nothing. Replays and resends by filter skip the event.
	Barred bool `json:"barred,omitempty"`
}

// WithdrawalOf describes a stop, or returns nil if it does not apply.
func WithdrawalOf(stop stops.Stop, hasDeadLetter bool) *Withdrawal {
	if !stop.Applies() {
		return nil
	}
	return &Withdrawal{stop.Action, stop.By, stop.At, stop.State == stops.Discarded, hasDeadLetter, stop.State == stops.Barred}
}

// StopName returns the name under which a subscriber's stops are stored. The dead letters of the
// service's own poller outlive that subscriber, so they count for the whole event.
func StopName(subscriber string) string {
	if subscriber == groups.OwnPoller {
		return stops.Whole
	}
	return subscriber
}

// noteWithdrawal sets Withdrawal, from the stops of l's event.
func (l *Delivery) noteWithdrawal(stopped stops.Event) {
	if l.State == Dead {
		l.Withdrawal = WithdrawalOf(stopped.Of(StopName(l.Subscriber)), true)
	}
}

// WithdrawalFor returns what has stopped the delivery that a part of this event names, or nil.
func (s *Derived) WithdrawalFor(subscriber string) *Withdrawal {
	i := slices.IndexFunc(s.Outstanding, func(l Delivery) bool { return l.State == Dead && l.IsNamedBy(subscriber) })
	if i >= 0 {
		return s.Outstanding[i].Withdrawal
	}
	return WithdrawalOf(s.Stops.Of(StopName(subscriber)), false)
}

// Stopped returns the event's stopped deliveries that match the subscriber and the error of f. The
// stop of the whole event has an entry only if no undo for a subscriber would end it.
func (s *Derived) Stopped(f Filter) []Delivery {
	list := slices.DeleteFunc(slices.Clone(s.Outstanding), func(l Delivery) bool { return l.Withdrawal == nil })
	for name, stop := range s.Stops {
		isListed := slices.ContainsFunc(list, func(l Delivery) bool { return StopName(l.Subscriber) == name })
		isImplied := name == stops.Whole && stop.Withholds() && s.Stops.IsWithheld()
		if stop.Applies() && !isListed && !isImplied {
			list = append(list, Delivery{Subscriber: name, Withdrawal: WithdrawalOf(stop, false)})
		}
	}
	return slices.DeleteFunc(list, func(l Delivery) bool {
		isOrphan := l.Subscriber == "" && l.Withdrawal.Discarded
		return f.Subscriber != "" && f.Subscriber != l.Subscriber && !isOrphan || !f.matchesError(l.LastError)
	})
}

// IsNamedBy reports whether a [Part] of l's event with the given subscriber addresses l.
func (l Delivery) IsNamedBy(subscriber string) bool {
	return l.Subscriber == subscriber || l.FromEventRow && subscriber == ""
}

// Replaying returns the subscribers that have deliveries of a replay or resend. It examines a
// sample.
func (r *Roster) Replaying(ctx context.Context) (names []string, err error) {
	owing := r.MembersWhere(func(m *Member) bool { return m.Owed && m.Registered })
	if len(owing) == 0 {
		return nil, nil
	}
	return r.Queries.Replaying(ctx, namesOf(owing))
}

// Among returns those of the given events whose type, aggregate and age match f.
func (r *Roster) Among(ctx context.Context, f Filter, ids []int64) ([]int64, error) {
	f.ErrorContains = ""
	found, _, err := r.listSource(f, ids)(ctx, allIDs, int64(len(ids))+1)
	return found, err
}
