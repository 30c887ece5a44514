package admin

import (
	"cmp"
	"context"
	"encoding/json"
	"time"

	"github.com/google/uuid"

	"github.com/outbox/outbox/event"
	"github.com/outbox/outbox/internal/operate/aggregate"
	"github.com/outbox/outbox/internal/operate/states"
	"github.com/outbox/outbox/internal/pg/eventsdb"
)

// State is the delivery state of an event.
//
// While an event has outstanding deliveries, its state is the worst of their states, in the order
// waiting, held, retrying, dead. That applies whether or not published_at is set.
type State string

// The states of an event. Unpublished and those after it are valid only in a [Filter].
const (
	// Pending means that the event awaits delivery and has never failed. In a Filter, it includes
	// Waiting.
	Pending State = "pending"
	// Held means that the event has never failed, but is blocked by an earlier, failed event of its
	// aggregate (head-of-line blocking).
	Held State = "held"
	// Waiting means that the event is pending for only some of its subscribers.
	Waiting State = "waiting"
	// Retrying means that a delivery has failed, and will be attempted again at NextRetryAt.
	Retrying State = "retrying"
	// Dead means that a delivery has failed permanently. It is now a dead letter.
	Dead State = "dead"
	// Published means that no delivery is outstanding. In a Filter, it selects every event whose
	// published_at is set, even if a subscriber has yet to receive it.
	Published State = "published"

	// Unpublished selects the events that are pending, held, waiting, retrying or dead.
	Unpublished State = "unpublished"
	// All selects events in any state.
	All State = "all"
	// InReplay selects the outstanding deliveries that a [Replay] or [Resend] has queued. Their
	// dead letters count only until the subscriber's next replay or resend.
	InReplay State = "replayed"
	// InWithdrawal selects the dead letters that an operator has withdrawn: see [Withdraw].
	InWithdrawal State = "withdrawn"
)

// States lists the valid values of [Filter].State.
var States = []State{Unpublished, Pending, Held, Waiting, Retrying, Dead, Published, All, InReplay, InWithdrawal}

// Event is a row of events.outbox, together with its delivery state.
type Event struct {
	// ID is the row's primary key. Handlers and receivers also see a [Detail].PublicID.
	ID int64 `json:"id"`
	// State summarises the event's deliveries.
	State State `json:"state"`
	// AggregateType and AggregateID identify the entity that the event is about.
	AggregateType string    `json:"aggregate_type"`
	AggregateID   uuid.UUID `json:"aggregate_id"`
	// AggregateKey is the publisher's own key for the aggregate, such as "17", if it gave one.
	AggregateKey string `json:"aggregate_key,omitempty"`
	// EventType says what happened, such as "OrderPaid".
	EventType string `json:"event_type"`
	// Payload is the JSON envelope with the event's data and metadata. Only [Show] sets it.
	Payload json.RawMessage `json:"payload,omitempty"`
	// OccurredAt is when the event occurred. It is zero if the column is infinite.
	OccurredAt time.Time `json:"occurred_at"`
	// PublishedAt is when the event was marked as published, or nil. See also [Detail.Delivered].
	PublishedAt *time.Time `json:"published_at"`
	// Attempts is the number of failed attempts. With several subscribers, it is the highest number
	// among them. For a dead letter, also a retried one, it counts only the attempts in the
	// history, which a crash can leave incomplete.
	Attempts int `json:"attempts"`
	// AttemptsLeft is as in [Lack]. It is set only if LackedBy is empty.
	AttemptsLeft int `json:"attempts_left,omitempty"`
	// RetryCount is the column retry_count. It is at least 10 for a dead letter, however many
	// attempts were made.
	RetryCount int `json:"retry_count"`
	// LastError is the column last_error: the error of the latest failed attempt.
	LastError string `json:"last_error"`
	// NextRetryAt is the time of the next attempt according to events.outbox, or nil if none is
	// scheduled there. The retries of individual subscribers are in LackedBy.
	NextRetryAt *time.Time `json:"next_retry_at"`
	// BlockedBy is the id of the earlier event of the aggregate that blocks this one, or 0.
	BlockedBy int64 `json:"blocked_by"`
	// LackedBy lists the subscribers that have yet to receive the event, each with its own state
	// and error. It is empty if the fields above apply to all subscribers. [List] includes only the
	// entries that match its filter.
	LackedBy []Lack `json:"lacked_by,omitempty"`
	// Withdrawal is as in [Lack]. It is set only if LackedBy is empty.
	Withdrawal *Withdrawal `json:"withdrawal,omitempty"`
}

// Lack is an outstanding delivery: it describes why one subscriber has not received an event yet.
type Lack struct {
	// Subscriber is the subscriber's name. It is empty if the event's type has no subscriber.
	Subscriber string `json:"subscriber"`
	// State is [Waiting], [Retrying] or [Dead]. See also [Lack.Standing].
	State State `json:"state"`
	// Attempts, RetryCount and LastError are as in [Event], but for this subscriber only.
	Attempts   int    `json:"attempts"`
	RetryCount int    `json:"retry_count"`
	LastError  string `json:"last_error"`
	// AttemptsLeft is how many more attempts the subscriber's limit allows a retrying delivery. It
	// is 0 in other states, and if no worker has recorded the limit.
	AttemptsLeft int `json:"attempts_left,omitempty"`
	// NextRetryAt is the time of the next attempt. It is nil if none is scheduled, as for a dead
	// letter.
	NextRetryAt *time.Time `json:"next_retry_at"`
	// Behind is the id of an earlier event of the aggregate that the subscriber must receive first,
	// or 0.
	Behind int64 `json:"behind,omitempty"`
	// LaterWaiting counts the later events of the aggregate that wait for this delivery, up to
	// [CountAtMost]. Only [Show] sets it.
	LaterWaiting int64 `json:"later_waiting,omitempty"`
	// Held is true if the event named by Behind has failed.
	Held bool `json:"held,omitempty"`
	// Withdrawal is set if the delivery is a dead letter because an operator has withdrawn it.
	Withdrawal *Withdrawal `json:"withdrawal,omitempty"`

	// fromEventRow is true if the state comes from the retry columns of events.outbox.
	fromEventRow bool
}

// Standing returns the event's state for this subscriber. Unlike the field State, it distinguishes
// [Held] from [Waiting].
func (l Lack) Standing() State {
	return State(states.Delivery{State: states.State(l.State), Held: l.Held}.Standing())
}

func eventOf(e states.Event) Event {
	return Event{
		ID:            e.ID,
		State:         State(e.State),
		AggregateType: e.AggregateType,
		AggregateID:   e.AggregateID,
		EventType:     e.EventType,
		Payload:       e.Payload,
		OccurredAt:    e.OccurredAt,
		PublishedAt:   e.PublishedAt,
		RetryCount:    e.RetryCount,
		LastError:     e.LastError,
		NextRetryAt:   e.NextRetryAt,
		BlockedBy:     e.BlockedBy,
		LackedBy:      convertAll(e.LackedBy, lackOf),
	}
}

func lackOf(l states.Delivery) Lack {
	return Lack{
		Subscriber:   l.Subscriber,
		State:        State(l.State),
		RetryCount:   l.RetryCount,
		LastError:    l.LastError,
		NextRetryAt:  l.NextRetryAt,
		Behind:       l.Behind,
		Held:         l.Held,
		fromEventRow: l.FromEventRow,
	}
}

// convertAll converts each element of list. It returns nil for an empty list.
func convertAll[From, To any](list []From, convert func(From) To) (converted []To) {
	for _, element := range list {
		converted = append(converted, convert(element))
	}
	return converted
}

// Read returns the events with the given ids, sorted by id and without payloads. It skips ids that
// do not exist.
func Read(ctx context.Context, db DB, ids []int64) (events []Event, err error) {
	defer wrapError(&err, "read events")
	err = states.WithRoster(ctx, db, func(r *states.Roster) (err error) {
		events, err = readEvents(ctx, r, ids)
		return err
	})
	return events, err
}

func readEvents(ctx context.Context, r *states.Roster, ids []int64) ([]Event, error) {
	events := make([]Event, 0, len(ids))
	if err := r.ForEachState(ctx, ids, false, func(s *states.Derived) { events = append(events, eventOf(s.Event)) }); err != nil {
		return events, err
	}
	if err := addWithdrawals(ctx, r, events); err != nil {
		return events, err
	}
	return events, addAggregateKeys(ctx, r.Queries, events)
}

// Aggregate returns the name of the event's aggregate, such as "order/17", in the form that
// [Filter.SetAggregate] accepts.
func (e Event) Aggregate() string {
	return e.AggregateType + "/" + cmp.Or(e.AggregateKey, e.AggregateID.String())
}

// hashedUUIDVersion is the version of the UUIDs that [event.AggregateID] derives from keys.
const hashedUUIDVersion = 8

// addAggregateKeys fills in the AggregateKey of each event. The key is stored in the payload, so it
// is read only for aggregates whose id was derived from a key.
func addAggregateKeys(ctx context.Context, q *eventsdb.Queries, events []Event) error {
	var hashed []int64
	for _, e := range events {
		if e.AggregateID.Version() == hashedUUIDVersion {
			hashed = append(hashed, e.ID)
		}
	}
	if len(hashed) == 0 {
		return nil
	}

	rows, err := q.AggregateKeys(ctx, hashed)
	keys := make(map[aggregate.Ref]string)
	for _, r := range rows {
		if key := event.OwnKey(r.AggregateType, r.AggregateID, r.Key); key != "" {
			keys[aggregate.Ref{Type: r.AggregateType, ID: r.AggregateID}] = key
		}
	}
	for i, e := range events {
		events[i].AggregateKey = keys[aggregate.Ref{Type: e.AggregateType, ID: e.AggregateID}]
	}
	return err
}
