package states

import (
	"cmp"
	"slices"
	"strings"
	"time"

	"github.com/google/uuid"
	"github.com/jackc/pgx/v5/pgtype"

	"github.com/outbox/outbox/internal/operate/pgvalue"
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
	// InReplay selects the outstanding deliveries that a replay or resend has queued, with
	// their dead letters.
	InReplay State = "replayed"
	// InWithdrawal selects the dead letters that an operator has withdrawn or passed.
	InWithdrawal State = "withdrawn"
)

// States lists the valid values of [Filter].State.
var States = []State{Unpublished, Pending, Held, Waiting, Retrying, Dead, Published, All, InReplay, InWithdrawal}

// stored returns the wider state by which the indexes find the deliveries that are in s.
func (s State) stored() State {
	switch s {
	case InReplay:
		return Unpublished
	case InWithdrawal:
		return Dead
	}
	return s
}

// Delivery is an outstanding delivery. It describes why one subscriber has not received an event
// yet.
type Delivery struct {
	// Subscriber is the subscriber's name. It is empty if the event's type has no subscriber.
	Subscriber string `json:"subscriber"`
	// State is [Waiting], [Retrying] or [Dead]. See also [Delivery.Standing].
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
	// inspect.CountAtMost. Only inspect.Show sets it.
	LaterWaiting int64 `json:"later_waiting,omitempty"`
	// Held is true if the event named by Behind has failed.
	Held bool `json:"held,omitempty"`
	// Withdrawal is set if the delivery is a dead letter because an operator has stopped it.
	Withdrawal *Withdrawal `json:"withdrawal,omitempty"`

	// Request is valid if a replay or resend has queued the delivery. Its id can be unknown.
	Request uuid.NullUUID `json:"-"`
	// FromEventRow is true if the state comes from the retry columns of events.outbox.
	FromEventRow bool `json:"-"`
	// Idle is true if only a later deploy would make a worker attempt the delivery. Only
	// [Roster.Stoppable] sets it.
	Idle bool `json:"-"`

	// fromOwedRow is true if the state comes from a row of events.outbox_owed, for this event or an
	// earlier one.
	fromOwedRow bool
}

// Standing is like the field State, but distinguishes [Held] from [Waiting].
func (l Delivery) Standing() State {
	if l.State == Waiting && l.Held {
		return Held
	}
	return l.State
}

// Part identifies one delivery: an event and a subscriber. actions.Retry, actions.Pass and
// actions.Discard act on parts, because an event can fail for one subscriber and succeed for the
// others.
type Part struct {
	// Event is the id of the event.
	Event int64
	// Subscriber is the name of the subscriber. It is empty if the event's type has no subscriber,
	// or if only the event's own row has the failure, as under your own poller.
	Subscriber string
}

// CompareParts orders parts by event, and then by subscriber.
func CompareParts(a, b Part) int {
	return cmp.Or(cmp.Compare(a.Event, b.Event), strings.Compare(a.Subscriber, b.Subscriber))
}

// Part returns the Part that addresses l. A state that is stored in events.outbox belongs to the
// whole event, so its Part has no subscriber.
func (l Delivery) Part(id int64) Part {
	if l.FromEventRow {
		return Part{Event: id}
	}
	return Part{id, l.Subscriber}
}

// PartsOf returns the distinct parts that identify an event's deliveries. If deliveries is empty,
// it returns one part without a subscriber, which stands for the whole event.
func PartsOf(id int64, deliveries []Delivery) (parts []Part) {
	if len(deliveries) == 0 {
		return []Part{{Event: id}}
	}
	for _, l := range deliveries {
		if part := l.Part(id); !slices.Contains(parts, part) {
			parts = append(parts, part)
		}
	}
	return parts
}

// EventIDs returns the distinct ids of the events in parts, sorted.
func EventIDs(parts []Part) (ids []int64) {
	for _, p := range parts {
		ids = append(ids, p.Event)
	}
	return SortedUnique(ids)
}

// SortedParts returns a sorted copy of parts, without duplicates.
func SortedParts(parts []Part) []Part {
	return slices.Compact(slices.SortedFunc(slices.Values(parts), CompareParts))
}

// owedDelivery converts a row of events.outbox_owed. A next_retry_at of infinity means a dead
// letter.
func owedDelivery(row eventsdb.OwedOfRow) Delivery {
	l := Delivery{
		Subscriber:  row.Subscriber,
		State:       Waiting,
		RetryCount:  int(row.RetryCount),
		NextRetryAt: pgvalue.FiniteOrNil(row.NextRetryAt),
		Request:     row.Request,
		fromOwedRow: true,
	}
	switch {
	case row.NextRetryAt.InfinityModifier == pgtype.Infinity:
		l.State = Dead
	case row.RetryCount > 0 || row.LastError != nil:
		l.State = Retrying
	}
	if row.LastError != nil {
		l.LastError = *row.LastError
	}
	return l
}

// statesBySeverity orders the states of an outstanding delivery from best to worst.
var statesBySeverity = []State{Waiting, Held, Retrying, Dead}

func worseState(a, b State) State {
	if slices.Index(statesBySeverity, b) > slices.Index(statesBySeverity, a) {
		return b
	}
	return a
}
