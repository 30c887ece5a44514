package inspect

import (
	"context"
	"errors"

	"github.com/google/uuid"
	"github.com/jackc/pgx/v5"

	"github.com/outbox/outbox/internal/operate/states"
	"github.com/outbox/outbox/internal/operate/transaction"
	"github.com/outbox/outbox/internal/pg/errtext"
	"github.com/outbox/outbox/internal/pg/eventsdb"
)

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
	// Gone counts the deliveries whose event has been deleted, or that an operator has stopped.
	Gone int64 `json:"gone"`
	// Left counts the deliveries that have no result yet.
	Left int64 `json:"left"`
	// FailedEvents holds up to five of the events that failed again.
	FailedEvents []states.Event `json:"failed_events"`
	// Stopped is the part of Gone that an operator has passed, withdrawn, discarded or ended, or
	// whose subscriber was forgotten.
	Stopped int64 `json:"stopped,omitempty"`
}

// Done returns how many deliveries have succeeded, failed again or gone.
func (p Progress) Done() int64 { return p.Events - p.Left }

// ErrNoAction is returned by [Follow] if no action has the given id.
var ErrNoAction = errors.New("no such action")

// Follow returns the current progress of an action, or [ErrNoAction]. id is the Action field of
// actions.Retried or actions.Resent. Follow does not wait: poll it until [Progress].Left is 0.
func Follow(ctx context.Context, db transaction.DB, id uuid.UUID) (p Progress, err error) {
	defer errtext.Wrap(&err, "follow an action")
	err = transaction.Read(ctx, db, func(q *eventsdb.Queries) error {
		first, err := q.FirstOfAction(ctx, id)
		if errors.Is(err, pgx.ErrNoRows) {
			return ErrNoAction
		}
		if err != nil {
			return err
		}
		p.Action = Action{Verb: Verb(first.Verb), By: first.Operator, At: first.DoneAt.Time.UTC(), About: first.About}

		r, err := q.ActionProgress(ctx, eventsdb.ActionProgressParams{ID: id, BeganAt: first.DoneAt})
		if err != nil {
			return err
		}
		p.Events = r.Events
		p.Published = r.Published
		p.Failed = r.Failed
		p.Stopped = r.Stopped
		p.Gone = r.Gone + r.Stopped
		p.Left = p.Events - p.Published - p.Failed - p.Gone
		subscribers, err := states.ReadRoster(ctx, q)
		if err != nil {
			return err
		}
		p.FailedEvents, err = readEvents(ctx, subscribers, r.FailedIds)
		return err
	})
	return p, err
}

// SubscribersOfAction returns a part without an event for each subscriber that an action has named.
func SubscribersOfAction(ctx context.Context, db transaction.DB, action uuid.UUID) (parts []states.Part, err error) {
	names, err := transaction.Queries(db).SubscribersOfAction(ctx, action)
	for _, name := range names {
		parts = append(parts, states.Part{Subscriber: name})
	}
	return parts, err
}
