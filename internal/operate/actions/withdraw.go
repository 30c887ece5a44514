package actions

import (
	"context"

	"github.com/google/uuid"
	"github.com/jackc/pgx/v5"

	"github.com/outbox/outbox/internal/group/reasons"
	"github.com/outbox/outbox/internal/group/roster"
	"github.com/outbox/outbox/internal/operate/inspect"
	"github.com/outbox/outbox/internal/operate/states"
	"github.com/outbox/outbox/internal/operate/transaction"
	"github.com/outbox/outbox/internal/pg/errtext"
	"github.com/outbox/outbox/internal/pg/eventsdb"
	"github.com/outbox/outbox/internal/pg/once"
	"github.com/outbox/outbox/internal/pg/pgnames"
)

// Withdrawn is the result of [Withdraw].
type Withdrawn struct {
	// Action is the id to pass to [inspect.PartsOfAction].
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

// Withdraw stops deliveries that must not be made. Use [inspect.FindUndelivered] to get the parts.
//
// A first delivery becomes a withdrawn dead letter, and so does an ordinary dead letter.
// [inspect.Find], [FindHandled] and [Replay] skip it, even after it is discarded. To get it back,
// pass the result of [inspect.PartsOfAction] to [Retry], or to [ResendParts] after a discard.
//
// A delivery of a replay or resend is ended instead. It is then as it was before that request, and
// leaves no dead letter.
//
// Withdraw commits in batches, so [Pause] the subscribers first. Even after an error, the result
// counts the batches that were committed. A handler call that has begun can still succeed, as with
// [PassUndelivered], and its delivery is then still listed as withdrawn.
func Withdraw(ctx context.Context, db transaction.DB, parts []states.Part, o WithdrawOptions) (done Withdrawn, err error) {
	defer errtext.Wrap(&err, "pass")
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
		verb := inspect.Verb(reasons.VerbWithdraw)
		if o.Everyone {
			verb = reasons.VerbWithdrawAll
		}
		if err := o.record(ctx, q, done.Action, verb, nil); err != nil {
			return err
		}
	}
	if err := o.recordIfAny(ctx, q, done.Action, inspect.VerbPass, withdrawn); err != nil {
		return err
	}
	return o.recordIfAny(ctx, q, done.Action, inspect.VerbEnd, ended)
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
	known, err := inspect.WithdrawalsAmong(ctx, r.Log, sorted.dead)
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
