package admin

import (
	"context"
	"slices"
	"strings"
	"time"

	"github.com/google/uuid"
	"github.com/jackc/pgx/v5"

	"github.com/outbox/outbox/internal/operate/states"
	"github.com/outbox/outbox/internal/operate/transaction"
	"github.com/outbox/outbox/internal/pg/eventsdb"
	"github.com/outbox/outbox/internal/pg/once"
)

// Verb is the kind of an operator's [Action].
type Verb string

// The verbs, each with the function that records it.
const (
	VerbRetry   Verb = "retry"   // [Retry]
	VerbResend  Verb = "resend"  // [Resend]
	VerbPass    Verb = "pass"    // [Pass] and [Withdraw]
	VerbDiscard Verb = "discard" // [Discard]
	VerbPause   Verb = "pause"   // [Pause]
	VerbResume  Verb = "resume"  // [Resume]
	VerbErase   Verb = "erase"   // [Erase]
	VerbReplay  Verb = "replay"  // [Replay]; lets workers tell a replay from a redelivery
	VerbCancel  Verb = "cancel"  // [CancelScheduledEvent]
	VerbEnd     Verb = "end"     // [Withdraw], for the deliveries of a replay or resend
)

// Order is the caller's input to the audit record of an action: who asked for it, and how the
// events were chosen. The zero value is valid.
type Order struct {
	// By names the operator, such as "ana@example.com". Defaults to the database role.
	By string
	// About says how the events were chosen, such as "error contains 503".
	About string
}

// Action is the audit record of an operator's action, as stored in events.outbox_action.
type Action struct {
	// Verb is the kind of action.
	Verb Verb `json:"verb"`
	// By names the operator.
	By string `json:"by"`
	// At is when the action was taken.
	At time.Time `json:"at"`
	// About says how the events were chosen. See [Order].
	About string `json:"about"`
	// Subscribers names the subscribers whose delivery the action changed. An empty name stands for
	// the whole event. Only [Show] sets this field.
	Subscribers []string `json:"subscribers,omitempty"`
}

// record writes the audit record of an action. q must be the transaction that makes the change, so
// that both are committed together. Call it after the change, with the id from [once.ActionID].
func (o Order) record(ctx context.Context, q *eventsdb.Queries, action uuid.UUID, verb Verb, parts []states.Part) error {
	if err := once.Claim(ctx, q); err != nil {
		return err
	}
	changed := batchOf(parts)
	return q.RecordAction(ctx, eventsdb.RecordActionParams{
		ID:          action,
		Verb:        string(verb),
		Operator:    strings.ToValidUTF8(o.By, "\uFFFD"),
		About:       o.About,
		OutboxIds:   changed.Ids,
		Subscribers: changed.Subscribers,
	})
}

// Describe summarises one of the event's actions: who took it, for which subscribers, and whether
// they have received the event since. An example is "by ana, for mail: delivered".
func (d *Detail) Describe(a Action) string {
	text := "by " + a.By
	subscribers := slices.DeleteFunc(slices.Clone(a.Subscribers), func(name string) bool { return name == "" })
	if len(subscribers) == 0 {
		return text
	}
	text += ", for " + strings.Join(subscribers, " and ")
	if (a.Verb == VerbRetry || a.Verb == VerbResend) && d.deliveredTo(subscribers) {
		text += ": delivered"
	}
	return text
}

// GivenUp reports whether an operator has discarded the event for any of the given subscribers.
func (d *Detail) GivenUp(subscribers ...string) bool {
	return slices.ContainsFunc(d.Actions, func(a Action) bool {
		return a.Verb == VerbDiscard && slices.ContainsFunc(a.Subscribers, func(name string) bool {
			return slices.Contains(subscribers, name)
		})
	})
}

// recordIfAny is like [Order.record], but records nothing for no parts.
func (o Order) recordIfAny(ctx context.Context, q *eventsdb.Queries, action uuid.UUID, verb Verb, parts []states.Part) error {
	if len(parts) == 0 {
		return nil
	}
	return o.record(ctx, q, action, verb, parts)
}

// applyInBatches calls change for each of the batches, in one transaction per batch. It writes an
// audit record for the parts that change returns, and returns how many of them were committed.
func (o Order) applyInBatches(
	ctx context.Context,
	db DB,
	action uuid.UUID,
	verb Verb,
	batches []partBatch,
	change func(*eventsdb.Queries, partBatch) ([]states.Part, error),
) (n int, err error) {
	for _, p := range batches {
		var changed []states.Part
		err := transaction.ChangeDeliveries(ctx, db, func(_ pgx.Tx, q *eventsdb.Queries) (err error) {
			changed, err = change(q, p)
			if err != nil {
				return err
			}
			return o.recordIfAny(ctx, q, action, verb, changed)
		})
		if err != nil {
			return n, err
		}
		n += len(changed)
	}
	return n, nil
}
