package inspect

import (
	"context"
	"errors"
	"slices"
	"time"

	"github.com/google/uuid"
	"github.com/jackc/pgx/v5"

	"github.com/outbox/outbox/internal/group/reasons"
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

		params := eventsdb.ActionProgressParams{ID: id, BeganAt: first.DoneAt}
		if err := addHolders(ctx, q, &params); err != nil {
			return err
		}
		r, err := q.ActionProgress(ctx, params)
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

// addHolders tells ActionProgress which subscribers have the action's deliveries today.
func addHolders(ctx context.Context, q *eventsdb.Queries, p *eventsdb.ActionProgressParams) error {
	history, err := reasons.NewLog(q).History(ctx)
	if err != nil || !history.ChangedSince(p.BeganAt.Time) {
		return err
	}
	pairs, err := q.TypesOfAction(ctx, p.ID)
	for _, pair := range pairs {
		entry := reasons.Entry{Name: pair.Subscriber, At: p.BeganAt.Time, EventType: pair.EventType}
		holders := history.Holders(entry)
		if pair.Subscriber == "" && slices.ContainsFunc(holders, history.IsUnnamed) {
			continue
		}
		// A subscriber that only a standby has had is not in the history, but can have owed rows.
		if pair.Subscriber != "" && !history.Knows(entry) {
			holders = append(holders, pair.Subscriber)
		}
		for _, holder := range holders {
			p.Names = append(p.Names, pair.Subscriber)
			p.EventTypes = append(p.EventTypes, pair.EventType)
			p.Holders = append(p.Holders, holder)
		}
	}
	return err
}

// PartsOfAction returns the deliveries that an action has changed, whatever their state is now, or
// [ErrNoAction]. They name the subscribers that have them today, after any rename or move. A
// subscriber that is not registered is left out, unless it has a dead letter.
func PartsOfAction(ctx context.Context, db transaction.DB, action uuid.UUID) (parts []states.Part, err error) {
	defer errtext.Wrap(&err, "read action "+action.String())
	err = transaction.Read(ctx, db, func(q *eventsdb.Queries) error {
		batches, err := q.BatchesOfAction(ctx, action)
		if err != nil {
			return err
		}
		if len(batches) == 0 {
			return ErrNoAction
		}
		for _, batch := range batches {
			for i, subscriber := range batch.Subscribers {
				parts = append(parts, states.Part{Event: batch.OutboxIds[i], Subscriber: subscriber})
			}
		}
		parts, err = todaysParts(ctx, q, action, batches[0].DoneAt.Time, parts)
		return err
	})
	return parts, err
}

// todaysParts follows the parts that an action has recorded at the given time to their subscribers.
func todaysParts(ctx context.Context, q *eventsdb.Queries, action uuid.UUID, at time.Time, recorded []states.Part) ([]states.Part, error) {
	log := reasons.NewLog(q)
	history, err := log.History(ctx)
	if err != nil {
		return nil, err
	}
	subscribers := history.Subscribers()
	allRegistered := !slices.ContainsFunc(recorded, func(p states.Part) bool { return !slices.Contains(subscribers, p.Subscriber) })
	if history.IsEmpty() || allRegistered && !history.ChangedSince(at) {
		return recorded, nil
	}
	ids := states.EventIDs(recorded)
	withdrawals, err := log.Withdrawals(ctx, ids)
	if err != nil {
		return nil, err
	}
	events, err := q.StoppedEvents(ctx, ids)
	if err != nil {
		return nil, err
	}

	// A withdrawal can also bind subscribers that it does not name.
	var parts []states.Part
	byID := make(map[int64]eventsdb.StoppedEventsRow)
	bound := make(map[int64]bool)
	subscribers = append(subscribers, "")
	for _, e := range events {
		byID[e.ID] = e
		for _, name := range subscribers {
			w := withdrawals.Of(e.ID, name)
			if w != nil && w.Action == action && (name != "" || !w.Discarded) {
				parts = append(parts, states.Part{Event: e.ID, Subscriber: name})
				bound[e.ID] = true
			}
		}
	}

	holdersOf := make(map[reasons.Entry][]string)
	for _, p := range recorded {
		entry := reasons.Entry{Name: p.Subscriber, At: at, EventType: byID[p.Event].EventType}
		if _, known := holdersOf[entry]; !known && p.Subscriber != "" {
			holdersOf[entry] = history.Holders(entry)
		}
		for _, name := range holdersOf[entry] {
			parts = append(parts, states.Part{Event: p.Event, Subscriber: name})
		}
		if p.Subscriber == "" && !bound[p.Event] || slices.Contains(byID[p.Event].DeadFor, p.Subscriber) && len(holdersOf[entry]) == 0 {
			parts = append(parts, p)
		}
	}
	return states.SortedParts(parts), nil
}
