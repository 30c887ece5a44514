package states

import (
	"context"
	"slices"

	"github.com/outbox/outbox/db/eventsdb"
)

// ScanUndelivered is like [Roster.ScanParts], but tests the events with
// [Roster.MatchingUndelivered].
func (r *Roster) ScanUndelivered(ctx context.Context, f Filter, p Page, scanLimit int64, visit func(Event)) (next *int64, err error) {
	candidates := f
	candidates.State = Unpublished
	match := func(ctx context.Context, _ Filter, ids []int64) ([]Event, error) {
		return r.MatchingUndelivered(ctx, f, ids)
	}
	return r.scanPageWith(ctx, match, candidates, p, scanLimit, visit)
}

// MatchingUndelivered is a [matcher] for the deliveries that an operator can turn into dead
// letters. It applies f.State to each delivery, and not to the event's worst one. The events have
// only ID and LackedBy set.
func (r *Roster) MatchingUndelivered(ctx context.Context, f Filter, ids []int64) (found []Event, err error) {
	lone := r.LoneSubscriber()
	err = r.ForEachState(ctx, ids, false, func(s *Derived) {
		e := Event{ID: s.ID}
		for _, l := range s.OutstandingFor(f.Subscriber) {
			if !s.isUndeliveredIn(l, f.State) || !f.matchesError(l.LastError) {
				continue
			}
			// A part names its subscriber, unless several of them share a failure.
			l.FromEventRow = l.FromEventRow && l.State == Retrying && l.Subscriber != lone
			e.LackedBy = append(e.LackedBy, l)
		}
		found = append(found, e)
	})
	if err == nil && f.State == InReplay {
		err = r.keepRequested(ctx, found)
	}
	return slices.DeleteFunc(found, func(e Event) bool { return len(e.LackedBy) == 0 }), err
}

// isUndeliveredIn reports whether l, one of the event's deliveries, can be passed and is in state.
func (s *Derived) isUndeliveredIn(l Delivery, state State) bool {
	if l.State == Dead || l.State == Waiting && l.Subscriber == "" {
		return false
	}
	switch state {
	case Unpublished:
		return true
	case Pending:
		return l.Standing() == Waiting
	case Waiting:
		return l.Standing() == Waiting && !s.uniform
	case InReplay:
		return l.State == Waiting && !slices.Contains(s.UnmarkedBy, l.Subscriber)
	}
	return l.Standing() == state
}

// keepRequested removes the deliveries that no replay or resend has requested. A deploy also queues
// events that a subscriber has marked, but for their first delivery.
func (r *Roster) keepRequested(ctx context.Context, events []Event) error {
	idsOf := make(map[string][]int64)
	for _, e := range events {
		for _, l := range e.LackedBy {
			idsOf[l.Subscriber] = append(idsOf[l.Subscriber], e.ID)
		}
	}

	requested := make(map[Part]bool)
	for subscriber, ids := range idsOf {
		ids, err := r.Queries.RequestedAgain(ctx, eventsdb.RequestedAgainParams{Ids: ids, Subscriber: subscriber})
		if err != nil {
			return err
		}
		for _, id := range ids {
			requested[Part{id, subscriber}] = true
		}
	}
	for i, e := range events {
		events[i].LackedBy = slices.DeleteFunc(e.LackedBy, func(l Delivery) bool { return !requested[Part{e.ID, l.Subscriber}] })
	}
	return nil
}
