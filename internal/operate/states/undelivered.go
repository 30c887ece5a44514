package states

import (
	"context"
	"maps"
	"slices"

	"github.com/outbox/outbox/internal/group/periods"
	"github.com/outbox/outbox/internal/group/roster"
	"github.com/outbox/outbox/internal/group/stops"
)

// ScanUndelivered is like [Roster.ScanParts], but tests the events with
// [Roster.MatchingUndelivered].
func (r *Roster) ScanUndelivered(ctx context.Context, f Filter, p Page, scanLimit int64, visit func(Event)) (next *int64, err error) {
	return r.scanPageWith(ctx, r.undeliveredSources, r.MatchingUndelivered, f, p, scanLimit, visit)
}

// stoppable is like [Unpublished], but lets the sources pass over most dead letters.
const stoppable State = "stoppable"

// undeliveredSources also finds the events that a list counts as published, although they wait for
// another version.
func (r *Roster) undeliveredSources(ctx context.Context, f Filter) ([]Source, error) {
	if f.State == InReplay {
		return r.Sources(ctx, f)
	}
	if f.State == All {
		f.ErrorContains = ""
		return []Source{r.RowSource(f, All)}, nil
	}
	f.State = stoppable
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
		if f.State == All && f.ErrorContains == "" {
			e.LackedBy = append(e.LackedBy, s.unbarred(f.Subscriber, len(e.LackedBy) > 0)...)
		}
		if len(e.LackedBy) > 0 {
			found = append(found, e)
		}
	}
	return found, nil
}

// unbarred returns an entry for each subscriber that is done with the event, and to which a replay
// would send it. If only is empty, and the event has no other entry, one stands for the rest.
func (s *Derived) unbarred(only string, hasEntry bool) (list []Delivery) {
	for _, name := range s.DoneBy {
		if (only == "" || only == name) && !s.Stops.Of(name).Applies() {
			list = append(list, Delivery{Subscriber: name, State: Published})
		}
	}
	isBarred := s.Stops[stops.Whole].Applies()
	for _, stop := range s.Stops {
		isBarred = isBarred && stop.Applies()
	}
	if only == "" && !hasEntry && len(list) == 0 && !isBarred {
		return []Delivery{{State: Published}}
	}
	return list
}

// CanBeStopped reports whether l, an entry of [Roster.Stoppable], is a delivery that is not
// stopped. An event that only waits for its published_at has an entry too.
func (l Delivery) CanBeStopped() bool {
	return l.Withdrawal == nil && (l.Idle || l.State != Waiting || l.Subscriber != "")
}

// FailsInRow reports whether a failure of l, one of the deliveries of s, belongs into the event's
// own row.
func (r *Roster) FailsInRow(s *Derived, l Delivery) bool {
	isUnread := !l.fromOwedRow && s.PublishedAt == nil && slices.Contains(s.UnmarkedBy, l.Subscriber)
	return l.FromEventRow && l.State != Waiting || isUnread && l.Subscriber == r.LoneRowReader()
}

// ScanDelivered is like [Roster.ScanParts], but finds the deliveries that have succeeded, and that
// a replay would repeat. It ignores f.State.
func (r *Roster) ScanDelivered(ctx context.Context, f Filter, p Page, scanLimit int64, visit func(Event)) (next *int64, err error) {
	f.State = All
	return r.scanPageWith(ctx, r.undeliveredSources, r.matchingDelivered, f, p, scanLimit, visit)
}

func (r *Roster) matchingDelivered(ctx context.Context, f Filter, ids []int64) (found []Event, err error) {
	stopped, err := stops.Read(ctx, r.Queries, ids)
	if err != nil {
		return nil, err
	}
	receivers, err := roster.Receivers(ctx, r.Queries, ids, stopped)
	for _, id := range slices.Sorted(maps.Keys(receivers)) {
		e := Event{ID: id}
		for _, name := range receivers[id] {
			if (f.Subscriber == "" || f.Subscriber == name) && !stopped.Events[id].Of(name).Applies() {
				e.LackedBy = append(e.LackedBy, Delivery{Subscriber: name, State: Published})
			}
		}
		if len(e.LackedBy) > 0 {
			found = append(found, e)
		}
	}
	return found, err
}

// isUndeliveredIn reports whether l, one of the event's deliveries, can be stopped and is in state.
func (s *Derived) isUndeliveredIn(l Delivery, state State) bool {
	if !l.CanBeStopped() || l.State == Dead && !l.Idle && state != All {
		return false
	}
	switch state {
	case Unpublished, All:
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

	for _, s := range all {
		s.listStoppable(awaitedBy[s.ID])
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
		awaitsType := l.State == Dead && l.fromOwedRow && (l.LastError == roster.Unwanted || l.Subscriber == "")
		s.LackedBy[i].Idle = l.Idle || awaitsSubscriber || awaitsType && l.Withdrawal == nil
	}
}
