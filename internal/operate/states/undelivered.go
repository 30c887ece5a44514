package states

import (
	"context"
	"maps"
	"slices"

	"github.com/outbox/outbox/internal/group/periods"
	"github.com/outbox/outbox/internal/group/roster"
)

// ScanUndelivered is like [Roster.ScanParts], but tests the events with
// [Roster.MatchingUndelivered].
func (r *Roster) ScanUndelivered(ctx context.Context, f Filter, p Page, scanLimit int64, visit func(Event)) (next *int64, err error) {
	return r.scanPageWith(ctx, r.undeliveredSources, r.MatchingUndelivered, f, p, scanLimit, visit)
}

// undeliveredSources also finds the events that a list counts as published, although they wait for
// another version.
func (r *Roster) undeliveredSources(ctx context.Context, f Filter) ([]Source, error) {
	if f.State == InReplay {
		return r.Sources(ctx, f)
	}
	f.State = Unpublished
	sources, err := r.Sources(ctx, f)
	if err != nil {
		return nil, err
	}

	groups, err := r.Queries.GroupsWithPeriods(ctx)
	if err != nil {
		return nil, err
	}
	var firstIDs []int64
	for _, group := range groups {
		bySubscriber, err := periods.Read(ctx, r.Queries, group)
		if err != nil {
			return nil, err
		}
		for _, period := range slices.Concat(slices.Collect(maps.Values(bySubscriber))...) {
			mayMatch := period.Waiting().Has(f.EventType) || f.EventType == "" && !period.Waiting().IsEmpty()
			if mayMatch && (f.Subscriber == "" || f.Subscriber == period.Subscriber) {
				firstIDs = append(firstIDs, period.FirstID)
			}
		}
	}
	if len(firstIDs) > 0 {
		sources = append(sources, r.RowSource(f, All).startingAt(slices.Min(firstIDs)))
	}
	return sources, nil
}

// MatchingUndelivered is a [matcher] for the deliveries that an operator can stop. It applies
// f.State to each delivery, and not to the event's worst one. The events may have only ID and
// LackedBy set.
func (r *Roster) MatchingUndelivered(ctx context.Context, f Filter, ids []int64) (found []Event, err error) {
	if f.State == InReplay {
		return r.Matching(ctx, f, ids)
	}
	all, err := r.Stoppable(ctx, ids)
	if err != nil {
		return nil, err
	}
	lone := r.LoneRowReader()
	for _, s := range all {
		e := Event{ID: s.ID}
		for _, l := range s.LackedBy {
			ofSubscriber := f.Subscriber == "" || f.Subscriber == l.Subscriber
			if !ofSubscriber || !s.isUndeliveredIn(l, f.State) || !f.matchesError(l.LastError) {
				continue
			}
			// A part names its subscriber, unless several of them share a failure.
			l.FromEventRow = l.FromEventRow && l.State == Retrying && l.Subscriber != lone
			e.LackedBy = append(e.LackedBy, l)
		}
		if len(e.LackedBy) > 0 {
			found = append(found, e)
		}
	}
	return found, nil
}

// isUndeliveredIn reports whether l, one of the event's deliveries, can be stopped and is in state.
func (s *Derived) isUndeliveredIn(l Delivery, state State) bool {
	if !l.Idle && (l.State == Dead || l.State == Waiting && l.Subscriber == "") {
		return false
	}
	switch state {
	case Unpublished:
		return true
	case Pending:
		return l.Standing() == Waiting
	case Waiting:
		return l.Standing() == Waiting && !s.uniform
	}
	return l.Standing() == state
}

// Stoppable returns the states of the given events, in ascending id order. Their LackedBy lists
// every delivery that is outstanding, or that a later deploy would make.
func (r *Roster) Stoppable(ctx context.Context, ids []int64) (all []*Derived, err error) {
	err = r.ForEachState(ctx, ids, false, func(s *Derived) { all = append(all, s) })
	if err != nil || len(all) == 0 {
		return nil, err
	}
	skipped, err := r.Queries.SkippedAmong(ctx, ids)
	if err != nil {
		return nil, err
	}
	awaitedBy := make(map[int64][]string)
	for _, row := range skipped {
		awaitedBy[row.ID] = append(awaitedBy[row.ID], row.Subscriber)
	}

	var unclaimed []int64
	for _, s := range all {
		s.listStoppable(awaitedBy[s.ID])
		if slices.ContainsFunc(s.LackedBy, Delivery.isUnclaimed) {
			unclaimed = append(unclaimed, s.ID)
		}
	}
	withdrawals, err := r.Log.Withdrawals(ctx, unclaimed)
	if err != nil {
		return nil, err
	}
	for _, s := range all {
		if i := slices.IndexFunc(s.LackedBy, Delivery.isUnclaimed); i >= 0 {
			s.LackedBy[i].Idle = withdrawals.Of(s.ID, "") == nil
		}
	}
	return all, nil
}

// listStoppable sets LackedBy. awaitedBy names the subscribers for which the event is in a period.
func (s *Derived) listStoppable(awaitedBy []string) {
	s.LackedBy = slices.Clone(s.Outstanding)
	for _, name := range awaitedBy {
		if len(s.OutstandingFor(name)) == 0 {
			s.LackedBy = append(s.LackedBy, Delivery{Subscriber: name, State: Waiting, Idle: true})
		}
	}
	hasNoSubscriber := len(s.LackedBy) == 1 && len(s.DoneBy) == 0
	for i, l := range s.LackedBy {
		awaitsSubscriber := l.Subscriber == "" && l.State == Waiting && hasNoSubscriber
		awaitsType := l.State == Dead && l.fromOwedRow && l.LastError == roster.Unwanted
		s.LackedBy[i].Idle = l.Idle || awaitsSubscriber || awaitsType
	}
}

// isUnclaimed reports whether l is the dead letter of an event that had no subscriber.
func (l Delivery) isUnclaimed() bool { return l.Subscriber == "" && l.fromOwedRow }
