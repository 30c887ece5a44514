package admin

import (
	"cmp"
	"slices"
	"strings"
	"time"

	"github.com/jackc/pgx/v5/pgtype"

	"github.com/outbox/outbox/admin/internal/pgvalue"
	"github.com/outbox/outbox/db/eventsdb"
)

// statesState is the state of an event or a delivery.
type statesState string

// The states, which admin.State documents.
const (
	statesPending     statesState = "pending"
	statesHeld        statesState = "held"
	statesWaiting     statesState = "waiting"
	statesRetrying    statesState = "retrying"
	statesDead        statesState = "dead"
	statesPublished   statesState = "published"
	statesUnpublished statesState = "unpublished"
	statesAll         statesState = "all"
)

// statesDelivery is an outstanding delivery: the part of an admin.Lack that this package derives.
type statesDelivery struct {
	Subscriber  string
	State       statesState
	RetryCount  int
	LastError   string
	NextRetryAt *time.Time
	Behind      int64 // the earlier event that the subscriber must receive first, or 0
	Held        bool  // that event has failed

	// fromEventRow is true if the state comes from the retry columns of events.outbox.
	fromEventRow bool
	// fromOwedRow is true if the state comes from a row of events.outbox_owed, for this event or an
	// earlier one.
	fromOwedRow bool
}

// Standing is like the field State, but distinguishes [statesHeld] from [statesWaiting].
func (l statesDelivery) Standing() statesState {
	if l.State == statesWaiting && l.Held {
		return statesHeld
	}
	return l.State
}

// statesPart identifies a delivery. It converts to admin.Part.
type statesPart struct {
	Event      int64
	Subscriber string
}

// statesCompareParts orders parts by event, and then by subscriber.
func statesCompareParts(a, b statesPart) int {
	return cmp.Or(cmp.Compare(a.Event, b.Event), strings.Compare(a.Subscriber, b.Subscriber))
}

// part returns the Part that addresses l. A state that is stored in events.outbox belongs to the
// whole event, so its Part has no subscriber.
func (l statesDelivery) part(id int64) statesPart {
	if l.fromEventRow {
		return statesPart{Event: id}
	}
	return statesPart{id, l.Subscriber}
}

// owedDelivery converts a row of events.outbox_owed. A next_retry_at of infinity marks a dead
// letter.
func owedDelivery(row eventsdb.OwedOfRow) statesDelivery {
	l := statesDelivery{
		Subscriber:  row.Subscriber,
		State:       statesWaiting,
		RetryCount:  int(row.RetryCount),
		NextRetryAt: pgvalue.FiniteOrNil(row.NextRetryAt),
		fromOwedRow: true,
	}
	switch {
	case row.NextRetryAt.InfinityModifier == pgtype.Infinity:
		l.State = statesDead
	case row.RetryCount > 0 || row.LastError != nil:
		l.State = statesRetrying
	}
	if row.LastError != nil {
		l.LastError = *row.LastError
	}
	return l
}

// statesBySeverity orders the states of an outstanding delivery from best to worst.
var statesBySeverity = []statesState{statesWaiting, statesHeld, statesRetrying, statesDead}

func worseState(a, b statesState) statesState {
	if slices.Index(statesBySeverity, b) > slices.Index(statesBySeverity, a) {
		return b
	}
	return a
}
