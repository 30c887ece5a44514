package states

import (
	"context"
	"errors"
	"slices"

	"github.com/outbox/outbox/internal/group/reasons"
	"github.com/outbox/outbox/internal/pg/eventsdb"
)

// keepByReason narrows events to the deliveries that are replayed, withdrawn or not withdrawn, if f
// asks for that. It drops the events that have no such delivery.
func (r *Roster) keepByReason(ctx context.Context, f Filter, events []Event) ([]Event, error) {
	if f.State == InReplay {
		known, err := r.Log.KnowsRequests(ctx)
		if err == nil && !known {
			err = errors.New("replays cannot be recognised without events.outbox_action and events.outbox_subscription: " +
				"run `outbox migrate up`, and let this role read both")
		}
		if err != nil {
			return nil, err
		}
		requested, err := r.Requested(ctx, events)
		return keepDeliveries(events, func(id int64, l Delivery) bool { return requested[l.Part(id)] }), err
	}
	if f.State != InWithdrawal && !f.SkipWithdrawn {
		return events, nil
	}

	withdrawals, err := r.WithdrawalsOf(ctx, events)
	if err != nil {
		return nil, err
	}
	return keepDeliveries(events, func(id int64, l Delivery) bool {
		isWithdrawn := l.State == Dead && withdrawals.Of(id, l.Part(id).Subscriber) != nil
		return isWithdrawn == (f.State == InWithdrawal)
	}), nil
}

// deliveries returns LackedBy, or else one delivery that stands for the whole event.
func (e Event) deliveries() []Delivery {
	if len(e.LackedBy) > 0 {
		return e.LackedBy
	}
	return []Delivery{{State: e.State, LastError: e.LastError, FromEventRow: true}}
}

// keepDeliveries returns the events that have a delivery to keep, with only those deliveries.
func keepDeliveries(events []Event, keep func(id int64, l Delivery) bool) (kept []Event) {
	for _, e := range events {
		all := e.deliveries()
		left := slices.DeleteFunc(slices.Clone(all), func(l Delivery) bool { return !keep(e.ID, l) })
		if len(left) == 0 {
			continue
		}
		if len(left) < len(all) {
			e.LackedBy = left
			e.State = Waiting
			for _, l := range left {
				e.State = worseState(e.State, l.Standing())
			}
		}
		kept = append(kept, e)
	}
	return kept
}

// WithdrawalsOf reads the withdrawals of the dead letters among events.
func (r *Roster) WithdrawalsOf(ctx context.Context, events []Event) (*reasons.Withdrawals, error) {
	var ids []int64
	for _, e := range events {
		if slices.ContainsFunc(e.deliveries(), func(l Delivery) bool { return l.State == Dead }) {
			ids = append(ids, e.ID)
		}
	}
	return r.Log.Withdrawals(ctx, ids)
}

// Requested returns those of the events' deliveries that belong to a replay or resend. A dead
// letter counts only if it comes from its subscriber's latest request, because earlier ones are
// over.
func (r *Roster) Requested(ctx context.Context, events []Event) (map[Part]bool, error) {
	idsOf := make(map[bySubscriber[bool]][]int64) // the key says whether they are dead letters
	for _, e := range events {
		for _, l := range e.LackedBy {
			if l.fromOwedRow && l.Subscriber != "" {
				key := bySubscriber[bool]{l.Subscriber, l.State == Dead}
				idsOf[key] = append(idsOf[key], e.ID)
			}
		}
	}

	requested := make(map[Part]bool)
	for key, ids := range idsOf {
		requests, err := r.Log.Requests(ctx, key.subscriber, ids, key.key)
		if err != nil {
			return nil, err
		}
		for id, request := range requests {
			requested[Part{id, key.subscriber}] = !request.Outdated
		}
	}
	return requested, nil
}

// Replaying returns the subscribers that have deliveries of a replay or resend. It examines a
// sample.
func (r *Roster) Replaying(ctx context.Context) (names []string, err error) {
	owing := r.MembersWhere(func(m *Member) bool { return m.Owed && m.Registered })
	if len(owing) == 0 {
		return nil, nil
	}
	most := min(max(300/len(owing), 1), 20) // About a thousand deliveries in all.
	samples, err := r.Queries.SampleQueued(ctx, eventsdb.SampleQueuedParams{Subscribers: namesOf(owing), Most: int32(most)})
	if err != nil || len(samples) == 0 {
		return nil, err
	}
	var subscribers []string
	var ids []int64
	for _, sample := range samples {
		subscribers = append(subscribers, slices.Repeat([]string{sample.Subscriber}, len(sample.Ids))...)
		ids = append(ids, sample.Ids...)
	}
	return r.Log.Requesting(ctx, subscribers, ids)
}

// NewestWithdrawn returns the withdrawn dead letters among those of the newest limit events that
// have one.
func (r *Roster) NewestWithdrawn(ctx context.Context, limit int) (withdrawn []Delivery, err error) {
	exist, err := r.Log.HasWithdrawals(ctx)
	if err != nil || !exist {
		return nil, err
	}
	_, err = r.ScanParts(ctx, Filter{State: InWithdrawal}, Page{Limit: limit, Newest: true}, int64(limit), func(e Event) {
		withdrawn = append(withdrawn, e.deliveries()...)
	})
	return withdrawn, err
}
