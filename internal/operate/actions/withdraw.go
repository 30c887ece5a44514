package actions

import (
	"context"
	"slices"
	"time"

	"github.com/google/uuid"
	"github.com/jackc/pgx/v5"

	"github.com/outbox/outbox/internal/operate/inspect"
	"github.com/outbox/outbox/internal/operate/states"
	"github.com/outbox/outbox/internal/operate/transaction"
	"github.com/outbox/outbox/internal/pg/errtext"
	"github.com/outbox/outbox/internal/pg/eventsdb"
	"github.com/outbox/outbox/internal/pg/once"
)

// Withdrawn is the result of [Withdraw] and [Pass].
type Withdrawn struct {
	Outlasting
	// Action is the id to pass to [inspect.FindStopped].
	Action uuid.UUID
	// Parts counts the stopped deliveries.
	Parts int
	// Ended counts those of them that have left a replay or resend.
	Ended int
	// Barred counts those of them that were not outstanding. All others are now dead letters.
	Barred int
}

// Dead returns the number of stopped deliveries that are dead letters.
func (w Withdrawn) Dead() int { return w.Parts - w.Ended - w.Barred }

// WithdrawOptions configures [Withdraw].
type WithdrawOptions struct {
	Order
	// State is the state in which the parts were found. Two states change the effect:
	//
	//   - [states.InReplay] only ends replays and resends. Their deliveries are then as before.
	//   - [states.All] also takes parts that are not outstanding, and keeps them from replays.
	State states.State
	// Everyone also withdraws the events from subscribers that get their type later. By default,
	// that applies only to one that takes the type over from a subscriber of the parts.
	Everyone bool
	// Wait limits the wait for running calls. Defaults to [DefaultWait].
	Wait time.Duration
	// Progress is called after each batch, with the number of parts examined so far. It may be nil.
	Progress func(examined, all int)

	passes bool // see [Pass]
}

// Withdraw stops deliveries that must not be made. Use [inspect.FindUndelivered] to get the parts.
//
// A delivery becomes a dead letter, which [inspect.Find], [FindRepeats] and [Replay] skip, even
// after it is discarded. To get it back, pass the result of [inspect.FindStopped] to [Retry], or to
// [ResendParts] after a discard. If the subscriber has had the event before, its replay or resend
// is ended instead, and later ones skip the event.
//
// Withdraw holds the subscribers, and first waits for the running calls of the parts. It leaves out
// those that succeed. If a call outlasts the wait and then succeeds, its dead letter is deleted.
//
// Withdraw commits in batches. Even after an error, the result counts the batches that were
// committed.
func Withdraw(ctx context.Context, db transaction.DB, parts []states.Part, o WithdrawOptions) (done Withdrawn, err error) {
	defer errtext.Wrap(&err, "pass")
	done.Action = once.ActionID(ctx)
	parts = states.SortedParts(parts)
	h := &hold{db: db, wait: o.Wait, concerns: func(call states.Part) bool {
		_, found := slices.BinarySearchFunc(parts, call, states.CompareParts)
		return found
	}}
	for _, part := range parts {
		if part.Subscriber != "" && !slices.Contains(h.subscribers, part.Subscriber) {
			h.subscribers = append(h.subscribers, part.Subscriber)
		}
	}
	defer h.release(ctx, &err)
	if err := h.keep(ctx); err != nil {
		return done, err
	}
	batches, err := batchesByAggregate(ctx, db, parts)
	if err != nil {
		return done, err
	}

	examined := 0
	for _, p := range batches {
		if err := h.keep(ctx); err != nil {
			return done, err
		}
		done.Outlasting = h.Outlasting
		var b *stopBatch
		err := transaction.ChangeDeliveries(ctx, db, func(_ pgx.Tx, q *eventsdb.Queries) (err error) {
			b, err = o.stop(ctx, q, done.Action, p)
			if err != nil {
				return err
			}
			return o.recordBatch(ctx, q, done.Action, b)
		})
		if err != nil {
			return done, err
		}
		done.Parts += len(b.dead) + len(b.ended) + len(b.barred)
		done.Ended += len(b.ended)
		done.Barred += len(b.barred)
		examined += len(p.Ids)
		if o.Progress != nil {
			o.Progress(examined, len(parts))
		}
	}
	return done, nil
}

// Pass is like [Withdraw] for deliveries that block their aggregates, such as an event that keeps
// failing or that crashes the process. Each becomes a dead letter, even in a replay, and the later
// events follow once its call has returned. Pass skips dead letters.
//
// Pass gives up ordering: if such a dead letter is retried, it arrives after the events that
// overtook it.
func Pass(ctx context.Context, db transaction.DB, parts []states.Part, o Order) (Withdrawn, error) {
	return Withdraw(ctx, db, parts, WithdrawOptions{Order: o, passes: true})
}

// recordBatch logs a batch.
func (o WithdrawOptions) recordBatch(ctx context.Context, q *eventsdb.Queries, action uuid.UUID, b *stopBatch) error {
	stopped := states.SortedParts(slices.Concat(b.dead, b.barred))
	if err := o.recordIfAny(ctx, q, action, inspect.VerbPass, stopped); err != nil {
		return err
	}
	return o.recordIfAny(ctx, q, action, inspect.VerbEnd, b.ended)
}
