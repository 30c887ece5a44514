package admin

import (
	"context"
	"fmt"
	"maps"
	"math"
	"slices"

	"github.com/google/uuid"
	"github.com/jackc/pgx/v5"

	"github.com/outbox/outbox/internal/group/reasons"
	"github.com/outbox/outbox/internal/group/roster"
	"github.com/outbox/outbox/internal/operate/states"
	"github.com/outbox/outbox/internal/operate/transaction"
	"github.com/outbox/outbox/internal/pg/eventsdb"
	"github.com/outbox/outbox/internal/pg/once"
	"github.com/outbox/outbox/internal/pg/pgnames"
)

// UndeliveredStates lists the states that [FindUndelivered] accepts.
var UndeliveredStates = []states.State{states.Retrying, states.Pending, states.Waiting, states.Held, states.Unpublished, states.InReplay}

// FindUndelivered returns the deliveries that match f, for [Withdraw]. They include those that
// only a later deploy would make: of a dropped type, for a standby or a missing subscriber, and of
// an event without a subscriber. It returns other dead letters only for [states.InReplay].
//
// f.State must be one of [UndeliveredStates], and applies to each delivery separately. So
// [states.Pending] finds an event's pending deliveries even if another subscriber has failed it.
//
// If ids are given, they replace all conditions of f except State and Subscriber. If one of those
// events has no matching delivery, the error is a [*StateError].
func FindUndelivered(ctx context.Context, db DB, f Filter, ids ...int64) (parts []states.Part, err error) {
	defer wrapError(&err, "find undelivered events")
	if len(ids) > 0 {
		f = Filter{State: f.State, Subscriber: f.Subscriber}
	}
	if err := f.validateUndelivered(); err != nil {
		return nil, err
	}
	if len(ids) > 0 {
		return chooseUndeliveredIn(ctx, db, ids, f.State, f.Subscriber)
	}
	return scanInPages(ctx, db, (*states.Roster).ScanUndelivered, f, math.MaxInt, findPageSize)
}

// HasUndelivered reports whether [FindUndelivered] would find a delivery among the newest events.
// It examines no more of them than [List] does for one page.
func HasUndelivered(ctx context.Context, db DB, f Filter) (found bool, err error) {
	defer wrapError(&err, "find undelivered events")
	if err := f.validateUndelivered(); err != nil {
		return false, err
	}
	err = withScan(ctx, db, f, func(r *states.Roster, filter states.Filter) error {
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
func chooseUndeliveredIn(ctx context.Context, db DB, ids []int64, state states.State, subscriber string) (parts []states.Part, err error) {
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

// Withdrawn is the result of [Withdraw].
type Withdrawn struct {
	// Action is the id to pass to [PartsOfAction].
	Action uuid.UUID
	// Parts counts the stopped deliveries.
	Parts int
	// Ended counts those of them that belonged to a replay or resend. The others are dead letters.
	Ended int
}

// WithdrawOptions configures [Withdraw].
type WithdrawOptions struct {
	Order
	// Everyone also withdraws the events from subscribers that get their type later. By default,
	// that applies only to one that takes the type over from a subscriber of the parts.
	Everyone bool
	// Progress is called after each batch, with the number of parts examined so far. It may be nil.
	Progress func(examined, all int)
}

// Withdraw stops deliveries that must not be made. Use [FindUndelivered] to get the parts.
//
// A first delivery becomes a withdrawn dead letter, and so does an ordinary dead letter. [Find],
// [FindHandled] and [Replay] skip it, even after it is discarded. To get it back, pass the result
// of [PartsOfAction] to [Retry], or to [ResendParts] after a discard.
//
// A delivery of a replay or resend is ended instead. It is then as it was before that request, and
// leaves no dead letter.
//
// Withdraw commits in batches, so [Pause] the subscribers first. Even after an error, the result
// counts the batches that were committed. A handler call that has begun can still succeed, as with
// [PassUndelivered], and its delivery is then still listed as withdrawn.
func Withdraw(ctx context.Context, db DB, parts []states.Part, o WithdrawOptions) (done Withdrawn, err error) {
	defer wrapError(&err, "pass")
	done.Action = once.ActionID(ctx)
	batches, err := batchesByAggregate(ctx, db, parts)
	if err != nil {
		return done, err
	}

	examined := 0
	for _, p := range batches {
		var withdrawn, ended []states.Part
		err := transaction.ChangeDeliveries(ctx, db, func(_ pgx.Tx, q *eventsdb.Queries) (err error) {
			withdrawn, ended, err = withdrawBatch(ctx, q, p)
			if err != nil {
				return err
			}
			return o.recordBatch(ctx, q, done, withdrawn, ended)
		})
		if err != nil {
			return done, err
		}
		done.Parts += len(withdrawn) + len(ended)
		done.Ended += len(ended)
		examined += len(p.Ids)
		if o.Progress != nil {
			o.Progress(examined, len(parts))
		}
	}
	return done, nil
}

// recordBatch logs a batch. done counts the batches before it.
func (o WithdrawOptions) recordBatch(ctx context.Context, q *eventsdb.Queries, done Withdrawn, withdrawn, ended []states.Part) error {
	if len(withdrawn) > 0 && done.Parts == done.Ended {
		verb := Verb(reasons.VerbWithdraw)
		if o.Everyone {
			verb = reasons.VerbWithdrawAll
		}
		if err := o.record(ctx, q, done.Action, verb, nil); err != nil {
			return err
		}
	}
	if err := o.recordIfAny(ctx, q, done.Action, VerbPass, withdrawn); err != nil {
		return err
	}
	return o.recordIfAny(ctx, q, done.Action, VerbEnd, ended)
}

// withdrawBatch stops the deliveries in p, each as its reason demands.
func withdrawBatch(ctx context.Context, q *eventsdb.Queries, p partBatch) (withdrawn, ended []states.Part, err error) {
	// A takeover must not turn waiting events into owed rows meanwhile.
	if err := q.HoldRoster(ctx, pgnames.RosterLock); err != nil {
		return nil, nil, err
	}
	if err := lockToPass(ctx, q, p); err != nil {
		return nil, nil, err
	}
	r, err := states.ReadRoster(ctx, q)
	if err != nil {
		return nil, nil, err
	}
	sorted, err := sortByReason(ctx, r, p)
	if err != nil {
		return nil, nil, err
	}

	// A dead letter needs only its entry in the log.
	known, err := withdrawalsAmong(ctx, r.Log, sorted.dead)
	if err != nil {
		return nil, nil, err
	}
	for _, part := range sorted.dead {
		if _, isWithdrawn := known[part]; !isWithdrawn {
			withdrawn = append(withdrawn, part)
		}
	}
	if len(sorted.active) > 0 {
		passed, err := passOutstanding(ctx, r, batchOf(sorted.active), sorted.events)
		if err != nil {
			return nil, nil, err
		}
		for _, part := range passed {
			if sorted.unwanted[part] { // StoreWithdrawn replaces the error.
				sorted.idle = append(sorted.idle, part)
			} else {
				withdrawn = append(withdrawn, part)
			}
		}
	}
	if len(sorted.idle) > 0 {
		stored, err := q.StoreWithdrawn(ctx, eventsdb.StoreWithdrawnParams(batchOf(sorted.idle)))
		if err != nil {
			return nil, nil, err
		}
		for _, row := range stored {
			withdrawn = append(withdrawn, states.Part{Event: row.OutboxID, Subscriber: row.Subscriber})
		}
	}
	return states.SortedParts(withdrawn), sorted.requested, endRequests(ctx, q, sorted.requested)
}

// sortedByReason holds the deliveries of a batch by the way in which they are stopped.
type sortedByReason struct {
	events    map[int64]*states.Derived
	requested []states.Part // of a replay or resend
	idle      []states.Part // they wait for a deploy
	dead      []states.Part // they have failed permanently
	active    []states.Part // all others
	// unwanted holds the active ones whose error is [roster.Unwanted]. A deploy that adds the type
	// would revive a dead letter with that error.
	unwanted map[states.Part]bool
}

func sortByReason(ctx context.Context, r *states.Roster, p partBatch) (sorted sortedByReason, err error) {
	all, err := r.Stoppable(ctx, p.Ids)
	if err != nil {
		return sorted, err
	}
	sorted.events = make(map[int64]*states.Derived)
	sorted.unwanted = make(map[states.Part]bool)
	var events []states.Event
	deliveries := make(map[states.Part]states.Delivery)
	for _, s := range all {
		sorted.events[s.ID] = s
		events = append(events, s.Event)
		for _, l := range s.LackedBy {
			deliveries[states.Part{Event: s.ID, Subscriber: l.Subscriber}] = l
			if l.State == states.Dead {
				deliveries[l.Part(s.ID)] = l
			}
		}
	}
	isRequested, err := r.Requested(ctx, events)

	for i, name := range p.Subscribers {
		part := states.Part{Event: p.Ids[i], Subscriber: name}
		switch l := deliveries[part]; {
		case isRequested[states.Part(part)]:
			sorted.requested = append(sorted.requested, part)
		case l.Idle:
			sorted.idle = append(sorted.idle, part)
		case l.State == states.Dead:
			sorted.dead = append(sorted.dead, l.Part(part.Event))
		default:
			sorted.active = append(sorted.active, part)
			sorted.unwanted[part] = l.LastError == roster.Unwanted
		}
	}
	return sorted, err
}

// endRequests takes deliveries out of their replays and resends.
func endRequests(ctx context.Context, q *eventsdb.Queries, parts []states.Part) error {
	if len(parts) == 0 {
		return nil
	}
	p := batchOf(parts)
	if err := q.ExpandPast(ctx, eventsdb.ExpandPastParams(p)); err != nil {
		return err
	}
	if err := q.DeleteRequested(ctx, eventsdb.DeleteRequestedParams(p)); err != nil {
		return err
	}
	return q.AnnouncePass(ctx, p.Subscribers)
}
