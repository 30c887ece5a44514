package admin

import (
	"context"
	"errors"
	"slices"
	"strings"
	"time"

	"github.com/google/uuid"
	"github.com/jackc/pgx/v5"

	"github.com/outbox/outbox/admin/internal/states"
	"github.com/outbox/outbox/admin/internal/transaction"
	"github.com/outbox/outbox/db/eventsdb"
	"github.com/outbox/outbox/internal/pg/once"
)

// Verb is the kind of an operator's [Action].
type Verb string

// The verbs, each with the function that records it.
const (
	VerbRetry   Verb = "retry"   // [Retry]
	VerbResend  Verb = "resend"  // [Resend]
	VerbPass    Verb = "pass"    // [Pass]
	VerbDiscard Verb = "discard" // [Discard]
	VerbPause   Verb = "pause"   // [Pause]
	VerbResume  Verb = "resume"  // [Resume]
	VerbErase   Verb = "erase"   // [Erase]
	VerbReplay  Verb = "replay"  // [Replay]; lets workers tell a replay from a redelivery
	VerbCancel  Verb = "cancel"  // [CancelScheduledEvent]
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

// Progress reports what has happened to the deliveries of an [Action], such as a retry. [Follow]
// returns it.
type Progress struct {
	Action
	// Events counts the deliveries that the action changed. It is the sum of the next four fields.
	Events int64 `json:"events"`
	// Published counts the deliveries that have succeeded.
	Published int64 `json:"published"`
	// Failed counts the deliveries that have failed again since the action.
	Failed int64 `json:"failed"`
	// Gone counts the deliveries whose event has been deleted.
	Gone int64 `json:"gone"`
	// Left counts the deliveries that have no result yet.
	Left int64 `json:"left"`
	// FailedEvents holds up to five of the events that failed again.
	FailedEvents []Event `json:"failed_events"`
}

// ErrNoAction is returned by [Follow] if no action has the given id.
var ErrNoAction = errors.New("no such action")

// Follow returns the current progress of an action, or [ErrNoAction]. id is the Action field of
// [Retried] or [Resent]. Follow does not wait: poll it until [Progress].Left is 0.
func Follow(ctx context.Context, db DB, id uuid.UUID) (p Progress, err error) {
	defer wrapError(&err, "follow an action")
	err = transaction.Write(ctx, db, func(_ pgx.Tx, q *eventsdb.Queries) error {
		r, err := q.ActionProgress(ctx, id)
		if errors.Is(err, pgx.ErrNoRows) {
			return ErrNoAction
		}
		if err != nil {
			return err
		}

		p.Action = Action{Verb: Verb(r.Verb), By: r.Operator, At: r.BeganAt.Time.UTC(), About: r.About}
		p.Events = r.Events
		p.Published = r.Published
		p.Failed = r.Failed
		p.Gone = r.Gone
		p.Left = r.Events - r.Published - r.Failed - r.Gone
		subscribers, err := states.ReadRoster(ctx, q)
		if err != nil {
			return err
		}
		p.FailedEvents, err = readEvents(ctx, subscribers, r.FailedIds)
		return err
	})
	return p, err
}

// record writes the audit record of an action. q must be the transaction that makes the change, so
// that both are committed together. Call it after the change, with the id from [once.ActionID].
func (o Order) record(ctx context.Context, q *eventsdb.Queries, action uuid.UUID, verb Verb, parts []Part) error {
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

// Done returns how many deliveries have succeeded, failed again or been deleted.
func (p Progress) Done() int64 { return p.Events - p.Left }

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

// applyInBatches calls change for each of the batches, in one transaction per batch. It writes an
// audit record for the parts that change returns, and returns how many of them were committed.
func (o Order) applyInBatches(
	ctx context.Context,
	db DB,
	action uuid.UUID,
	verb Verb,
	batches []partBatch,
	change func(*eventsdb.Queries, partBatch) ([]Part, error),
) (n int, err error) {
	for _, p := range batches {
		var changed []Part
		err := transaction.ChangeDeliveries(ctx, db, func(_ pgx.Tx, q *eventsdb.Queries) (err error) {
			changed, err = change(q, p)
			if err != nil || len(changed) == 0 {
				return err
			}
			return o.record(ctx, q, action, verb, changed)
		})
		if err != nil {
			return n, err
		}
		n += len(changed)
	}
	return n, nil
}
