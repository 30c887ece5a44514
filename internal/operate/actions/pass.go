package actions

import (
	"context"
	"slices"

	"github.com/outbox/outbox/internal/operate/inspect"
	"github.com/outbox/outbox/internal/operate/states"
	"github.com/outbox/outbox/internal/operate/transaction"
	"github.com/outbox/outbox/internal/pg/errtext"
	"github.com/outbox/outbox/internal/pg/eventsdb"
	"github.com/outbox/outbox/internal/pg/once"
)

// Pass turns retrying deliveries into dead letters, so that the later events of their aggregates
// can follow once running handler calls return. It skips deliveries in any other state, and returns
// the number of new dead letters. Each [states.Part] identifies one delivery: use [inspect.Find] or
// [inspect.Choose] to get them.
//
// Pass gives up ordering: if such a dead letter is retried, it arrives after the events that
// overtook it.
func Pass(ctx context.Context, db transaction.DB, parts []states.Part, o Order) (passed int, err error) {
	defer errtext.Wrap(&err, "pass")
	return o.pass(ctx, db, parts, false)
}

// pass makes dead letters of the retrying parts, and of the waiting ones too if alsoWaiting is set.
// It returns the number of new dead letters.
func (o Order) pass(ctx context.Context, db transaction.DB, parts []states.Part, alsoWaiting bool) (int, error) {
	batches, err := batchesByAggregate(ctx, db, parts)
	if err != nil {
		return 0, err
	}
	return o.applyInBatches(ctx, db, once.ActionID(ctx), inspect.VerbPass, batches, func(q *eventsdb.Queries, p partBatch) ([]states.Part, error) {
		if err := lockToPass(ctx, q, p); err != nil {
			return nil, err
		}
		if !alsoWaiting {
			return passRetrying(ctx, q, p, nil)
		}
		r, err := states.ReadRoster(ctx, q)
		if err != nil {
			return nil, err
		}
		byID := make(map[int64]*states.Derived)
		err = r.ForEachState(ctx, p.Ids, false, func(s *states.Derived) { byID[s.ID] = s })
		if err != nil {
			return nil, err
		}
		return passOutstanding(ctx, r, p, byID)
	})
}

// PassUndelivered is like [Pass], but also takes deliveries that have not failed, such as an event
// that crashes the process. Their parts must name the subscriber: use [inspect.ChooseUndelivered]
// or [inspect.FindUndelivered]. The results are ordinary dead letters, which a retry by filter
// selects. To stop events that must never be sent, use [Withdraw].
//
// A running worker drops the event from its queue within about a second. A handler call that has
// begun is not interrupted, and its aggregate waits until it returns or the worker restarts. Its
// outcome leaves the dead letter in place.
func PassUndelivered(ctx context.Context, db transaction.DB, parts []states.Part, o Order) (passed int, err error) {
	defer errtext.Wrap(&err, "pass")
	return o.pass(ctx, db, parts, true)
}

// passOutstanding turns the waiting and the retrying deliveries in p into dead letters, and returns
// them. byID has the states of their events.
func passOutstanding(ctx context.Context, r *states.Roster, p partBatch, byID map[int64]*states.Derived) ([]states.Part, error) {
	// The waiting ones come first, so that passRetrying does not make them due.
	passed, err := passWaiting(ctx, r, p, byID)
	if err != nil {
		return nil, err
	}
	return passRetrying(ctx, r.Queries, p, passed)
}

// passRetrying turns the retrying deliveries in p into dead letters, and returns them together with
// passed, the result of [passWaiting].
func passRetrying(ctx context.Context, q *eventsdb.Queries, p partBatch, passed []states.Part) ([]states.Part, error) {
	whole := wholeEventIDs(p)
	for _, part := range passed {
		if part.Subscriber == "" {
			whole = append(whole, part.Event)
		}
	}
	deadIDs, err := q.PassEvents(ctx, whole)
	if err != nil {
		return nil, err
	}
	for _, id := range deadIDs {
		passed = append(passed, states.Part{Event: id})
	}
	owed, err := q.PassOwed(ctx, eventsdb.PassOwedParams(p))
	for _, o := range owed {
		passed = append(passed, states.Part{Event: o.OutboxID, Subscriber: o.Subscriber})
	}
	if err != nil || len(passed) == 0 {
		return nil, err
	}

	// As after an erasure, workers must read their queued events again.
	passed = states.SortedParts(passed)
	return passed, q.AnnouncePass(ctx, batchOf(passed).Subscribers)
}

// lockToPass keeps workers from changing the events and owed rows of p.
func lockToPass(ctx context.Context, q *eventsdb.Queries, p partBatch) error {
	if err := q.TuneLookups(ctx); err != nil {
		return err
	}
	if err := q.LockEvents(ctx, p.Ids); err != nil {
		return err
	}
	if err := lockOnward(ctx, q, p); err != nil {
		return err
	}
	return q.LockParts(ctx, eventsdb.LockPartsParams(p))
}

// lockOnward keeps workers from expanding the replays that reach the deliveries of p.
func lockOnward(ctx context.Context, q *eventsdb.Queries, p partBatch) error {
	for {
		complete, err := q.LockOnward(ctx, eventsdb.LockOnwardParams(p))
		if err != nil || complete {
			return err
		}
	}
}

// passWaiting stores a failure for each waiting delivery in p, where its worker would store it.
func passWaiting(ctx context.Context, r *states.Roster, p partBatch, byID map[int64]*states.Derived) (passed []states.Part, err error) {
	q := r.Queries
	lone := r.LoneRowReader()
	var inRow []int64
	var marked, unmarked []states.Part
	for i, name := range p.Subscribers {
		s := byID[p.Ids[i]]
		// The row reader's retries count too, because passing one event makes the next one due.
		waits := func(l states.Delivery) bool {
			return l.State == states.Waiting || l.State == states.Retrying && l.FromEventRow && name == lone
		}
		switch {
		case s == nil || name == "" || !slices.ContainsFunc(s.OutstandingFor(name), waits):
		case !slices.Contains(s.UnmarkedBy, name):
			marked = append(marked, states.Part{Event: s.ID, Subscriber: name})
		case s.PublishedAt == nil && name == lone:
			inRow = append(inRow, s.ID)
		default:
			unmarked = append(unmarked, states.Part{Event: s.ID, Subscriber: name})
		}
	}

	if len(inRow) > 0 {
		inRow, err = q.PassWaitingEvents(ctx, eventsdb.PassWaitingEventsParams{Ids: inRow, Subscriber: lone})
		if err != nil {
			return nil, err
		}
	}
	for _, id := range inRow {
		passed = append(passed, states.Part{Event: id})
	}
	marked, err = passWaitingOwed(ctx, q, marked, false)
	if err != nil {
		return nil, err
	}
	unmarked, err = passWaitingOwed(ctx, q, unmarked, true)
	return slices.Concat(passed, marked, unmarked), err
}

// passWaitingOwed stores a failure for each of parts in events.outbox_owed. If they are unmarked,
// it also marks them, and leaves out those that a worker has marked first.
func passWaitingOwed(ctx context.Context, q *eventsdb.Queries, parts []states.Part, unmarked bool) (passed []states.Part, err error) {
	if len(parts) == 0 {
		return nil, nil
	}
	p := batchOf(parts)
	if unmarked {
		if err := q.LockFlags(ctx, eventsdb.LockFlagsParams(p)); err != nil {
			return nil, err
		}
	}
	rows, err := q.PassWaitingOwed(ctx, eventsdb.PassWaitingOwedParams{Ids: p.Ids, Subscribers: p.Subscribers, Unmarked: unmarked})
	for _, row := range rows {
		passed = append(passed, states.Part{Event: row.OutboxID, Subscriber: row.Subscriber})
	}
	return passed, err
}
