package states

import (
	"cmp"
	"slices"
	"strings"
	"time"

	"github.com/jackc/pgx/v5/pgtype"

	"github.com/outbox/outbox/internal/operate/pgvalue"
	"github.com/outbox/outbox/internal/pg/eventsdb"
)

// State is the state of an event or a delivery.
type State string

// The states, which admin.State documents.
const (
	Pending     State = "pending"
	Held        State = "held"
	Waiting     State = "waiting"
	Retrying    State = "retrying"
	Dead        State = "dead"
	Published   State = "published"
	Unpublished State = "unpublished"
	All         State = "all"
	InReplay    State = "replayed"
	Withdrawn   State = "withdrawn"
)

// stored returns the state in which the tables have the deliveries that are in s. Only package
// reasons can tell [InReplay] and [Withdrawn] from the others.
func (s State) stored() State {
	switch s {
	case InReplay:
		return Unpublished
	case Withdrawn:
		return Dead
	}
	return s
}

// Delivery is an outstanding delivery: the part of an admin.Lack that this package derives.
type Delivery struct {
	Subscriber  string
	State       State
	RetryCount  int
	LastError   string
	NextRetryAt *time.Time
	Behind      int64 // the earlier event that the subscriber must receive first, or 0
	Held        bool  // that event has failed

	// FromEventRow is true if the state comes from the retry columns of events.outbox.
	FromEventRow bool
	// fromOwedRow is true if the state comes from a row of events.outbox_owed, for this event or an
	// earlier one.
	fromOwedRow bool

	// Idle is true if only a later deploy would make a worker attempt the delivery. Only
	// [Roster.Stoppable] sets it.
	Idle bool
}

// Standing is like the field State, but distinguishes [Held] from [Waiting].
func (l Delivery) Standing() State {
	if l.State == Waiting && l.Held {
		return Held
	}
	return l.State
}

// Part identifies a delivery. It converts to admin.Part.
type Part struct {
	Event      int64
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

// owedDelivery converts a row of events.outbox_owed. A next_retry_at of infinity means a dead
// letter.
func owedDelivery(row eventsdb.OwedOfRow) Delivery {
	l := Delivery{
		Subscriber:  row.Subscriber,
		State:       Waiting,
		RetryCount:  int(row.RetryCount),
		NextRetryAt: pgvalue.FiniteOrNil(row.NextRetryAt),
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
