package reasons

import (
	"context"
	"fmt"
	"maps"
	"slices"
	"time"

	"github.com/google/uuid"

	"github.com/outbox/outbox/internal/pg/eventsdb"
)

// Withdrawal is the action that keeps a delivery from being made.
type Withdrawal struct {
	// Action is the id to pass to inspect.PartsOfAction.
	Action uuid.UUID `json:"action"`
	// By names the operator.
	By string `json:"by"`
	// At is when the delivery was withdrawn.
	At time.Time `json:"at"`
	// Discarded is true if its dead letter has been discarded since.
	Discarded bool `json:"discarded,omitempty"`
	// DeadLetter is true if the delivery has a dead letter, so that actions.Retry gets it back.
	// Otherwise actions.ResendParts does.
	DeadLetter bool `json:"dead_letter"`
}

// withdrawalActions holds all withdrawals of the log, by id.
type withdrawalActions map[uuid.UUID]eventsdb.WithdrawalsRow

func (l *Log) readActions(ctx context.Context) (withdrawalActions, error) {
	access, err := l.readAccess(ctx)
	if err != nil || !access.ReadsLog || l.actions != nil {
		return l.actions, err
	}
	rows, err := l.q.Withdrawals(ctx)
	if err != nil {
		return nil, fmt.Errorf("read the withdrawals: %w", err)
	}
	l.actions = make(withdrawalActions)
	for _, row := range rows {
		l.actions[row.ID] = row
	}
	return l.actions, nil
}

// HasWithdrawals reports whether an operator has ever withdrawn an event.
func (l *Log) HasWithdrawals(ctx context.Context) (bool, error) {
	actions, err := l.readActions(ctx)
	return len(actions) > 0, err
}

// EverWithdrawn returns the sorted ids of the existing events that a withdrawal has named.
func (l *Log) EverWithdrawn(ctx context.Context) ([]int64, error) {
	actions, err := l.readActions(ctx)
	if err != nil {
		return nil, err
	}
	var ids []int64
	for action := range actions {
		batches, err := l.q.PassedEvents(ctx, action)
		if err != nil {
			return nil, fmt.Errorf("read the withdrawn events: %w", err)
		}
		ids = append(ids, slices.Concat(batches...)...)
	}
	slices.Sort(ids)
	return slices.Compact(ids), nil
}

// record is one delivery in a row of the log.
type record struct {
	*eventsdb.ActionsAmongRow
	subscriber string
}

// Withdrawals answers for a set of events which of their deliveries are withdrawn.
type Withdrawals struct {
	actions withdrawalActions
	history *History
	records map[int64][]record // oldest first
	events  map[int64]eventsdb.StoppedEventsRow
	links   map[linkKey]link // a cache, because a row of the log has many events of few types
}

type linkKey struct {
	Entry
	subscriber string
}

// Withdrawals reads what the log says about the given events.
func (l *Log) Withdrawals(ctx context.Context, ids []int64) (*Withdrawals, error) {
	w := &Withdrawals{
		records: make(map[int64][]record),
		events:  make(map[int64]eventsdb.StoppedEventsRow),
		links:   make(map[linkKey]link),
	}
	if len(ids) == 0 {
		return w, nil
	}
	var err error
	w.actions, err = l.readActions(ctx)
	if err != nil || len(w.actions) == 0 {
		return w, err
	}

	ids = slices.Compact(slices.Sorted(slices.Values(ids)))
	withdrawals := slices.Collect(maps.Keys(w.actions))
	err = l.searchByIDs(ctx, ids, func(page []int64) error {
		rows, err := l.q.ActionsAmong(ctx, eventsdb.ActionsAmongParams{Ids: page, Withdrawals: withdrawals})
		for i := range rows {
			w.add(&rows[i])
		}
		return err
	})
	if err != nil {
		return nil, fmt.Errorf("read the actions on events: %w", err)
	}
	if len(w.records) == 0 {
		return w, nil
	}

	events, err := l.q.StoppedEvents(ctx, slices.Sorted(maps.Keys(w.records)))
	if err != nil {
		return nil, fmt.Errorf("read the withdrawn events: %w", err)
	}
	for _, e := range events {
		w.events[e.ID] = e
	}
	w.history, err = l.History(ctx)
	return w, err
}

// add keeps the records of each event from its first withdrawal on.
func (w *Withdrawals) add(row *eventsdb.ActionsAmongRow) {
	_, withdraws := w.actions[row.ID]
	for i, id := range row.Ids {
		if withdraws || w.records[id] != nil {
			w.records[id] = append(w.records[id], record{row, row.Subscribers[i]})
		}
	}
}

// Of returns the withdrawal of an event's delivery to a subscriber, or nil. The empty name stands
// for a row failure, or for an event without a subscriber.
func (w *Withdrawals) Of(id int64, subscriber string) *Withdrawal {
	found := w.follow(id, subscriber, replaced)
	if found == nil {
		found = w.follow(id, subscriber, joined)
	}
	if found == nil {
		return nil
	}

	e := w.events[id]
	found.DeadLetter = slices.Contains(e.DeadFor, subscriber)
	if found.DeadLetter || found.inRow && slices.Contains(e.DeadFor, "") {
		found.Discarded = false // An operator has restored the dead letter from its copy.
	}
	// A lone subscriber that leaves also leaves its row failures to the next one.
	isOpen := found.DeadLetter || slices.Contains(e.KeptFor, subscriber)
	if found.link == isNamed && !found.Discarded && !isOpen {
		return nil // A running call has succeeded, or the dead letter is not under this name.
	}
	return &found.Withdrawal
}

// finding is a withdrawal that applies to a subscriber.
type finding struct {
	Withdrawal
	link  link
	inRow bool // it names the subscriber only as a member of the unnamed group
}

// follow replays an event's records for one subscriber, and skips those with a weaker link than
// weakest. A subscriber that has only joined is bound only by [VerbWithdrawAll].
func (w *Withdrawals) follow(id int64, subscriber string, weakest link) (found *finding) {
	e, exists := w.events[id]
	if !exists {
		return nil
	}
	var beforeResend *finding
	var resentAt time.Time
	for _, r := range w.records[id] {
		at := r.DoneAt.Time
		link := w.linkOf(Entry{r.subscriber, at, e.EventType}, subscriber)
		action, isWithdrawal := w.actions[r.ID]
		inRow := link == isNamed && r.subscriber == ""
		switch {
		case link < weakest || at.Before(e.ExistsSince.Time):
		case inRow && found != nil && !found.inRow: // The subscriber has a dead letter of its own.
		case r.Verb == VerbPass && isWithdrawal:
			if link > joined || action.Everyone {
				withdrawal := Withdrawal{Action: r.ID, By: action.Operator, At: at.UTC()}
				found = &finding{withdrawal, link, inRow}
			}
		case r.Verb == VerbDiscard, r.Verb == VerbPass: // Earlier releases ended a replay with a pass.
			if found != nil {
				found.Discarded = r.Verb == VerbDiscard
			}
		case r.Verb == VerbEnd:
			if found == nil && resentAt.After(r.ReplayedAt.Time) {
				found = beforeResend
			}
		case r.Verb == VerbResend:
			beforeResend = found
			resentAt = at
			found = nil
		default: // a retry
			found = nil
		}
	}
	return found
}

func (w *Withdrawals) linkOf(e Entry, subscriber string) link {
	key := linkKey{e, subscriber}
	found, cached := w.links[key]
	if !cached {
		found = w.history.linkOf(e, subscriber)
		w.links[key] = found
	}
	return found
}
