package admin

import (
	"context"
	"errors"
	"slices"
	"strings"
	"time"

	"github.com/google/uuid"
	"github.com/jackc/pgx/v5"

	"github.com/outbox/outbox/db/eventsdb"
)

// Verb says what an operator did.
type Verb string

// What operators do.
const (
	VerbRetry   Verb = "retry"
	VerbResend  Verb = "resend"
	VerbPass    Verb = "pass"
	VerbDiscard Verb = "discard"
	VerbPause   Verb = "pause"
	VerbResume  Verb = "resume"
	VerbErase   Verb = "erase"
	VerbReplay  Verb = "replay" // By this record, workers tell a replay from a repeat after a crash.
	VerbCancel  Verb = "cancel" // of a scheduled event
)

// Order is the audit record of an operator's action: who did it, and how the events were chosen.
type Order struct {
	// By is a person, such as ana@example.com. Defaults to the role of the database.
	By string
	// About says how the events were chosen, such as "error contains 503".
	About string
}

// Action is what an operator did.
type Action struct {
	Verb  Verb      `json:"verb"`
	By    string    `json:"by"`
	At    time.Time `json:"at"`
	About string    `json:"about"`
	// Subscribers are those whose part of an event it was; an empty one stands for the whole event.
	// Only from [Show].
	Subscribers []string `json:"subscribers,omitempty"`
}

// Progress says how far the events of an [Action] are.
type Progress struct {
	Action
	Events    int64 `json:"events"`
	Published int64 `json:"published"`
	Failed    int64 `json:"failed"` // again, since the action began
	Gone      int64 `json:"gone"`   // deleted since then
	Left      int64 `json:"left"`
	// FailedEvents are the first of those that failed again.
	FailedEvents []Event `json:"failed_events"`
}

// ErrNoAction is returned for an id that no action has.
var ErrNoAction = errors.New("no such action")

// Follow returns how far the events of an action are, or [ErrNoAction].
func Follow(ctx context.Context, db DB, id uuid.UUID) (p Progress, err error) {
	defer wrapError(&err, "follow an action")
	err = inTransaction(ctx, db, func(_ pgx.Tx, q *eventsdb.Queries) error {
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
		p.FailedEvents, err = readEvents(ctx, q, r.FailedIds, false)
		return err
	})
	return p, err
}

// record writes down what an operator has done, in the transaction that does it.
func (o Order) record(ctx context.Context, q *eventsdb.Queries, action uuid.UUID, verb Verb, parts []Part) error {
	p := eventsdb.RecordActionParams{ID: action, Verb: string(verb), Operator: strings.ToValidUTF8(o.By, "\uFFFD"), About: o.About, OutboxIds: []int64{}, Subscribers: []string{}}
	for _, part := range parts {
		p.OutboxIds = append(p.OutboxIds, part.Event)
		p.Subscribers = append(p.Subscribers, part.Subscriber)
	}
	return q.RecordAction(ctx, p)
}

// Done counts the events that are not on their way any more.
func (p Progress) Done() int64 { return p.Events - p.Left }

// Describe says who did something to the event, for which subscribers, and whether they have got it
// since then.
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

// GivenUp reports whether an operator has discarded the event for one of some subscribers.
func (d *Detail) GivenUp(subscribers ...string) bool {
	return slices.ContainsFunc(d.Actions, func(a Action) bool {
		return a.Verb == VerbDiscard && slices.ContainsFunc(a.Subscribers, func(name string) bool { return slices.Contains(subscribers, name) })
	})
}
