package admin

import (
	"slices"

	"github.com/jackc/pgx/v5/pgtype"

	"github.com/outbox/outbox/db/eventsdb"
)

// part returns the Part that addresses l. A state that is stored in events.outbox belongs to the
// whole event, so its Part has no subscriber.
func (l Lack) part(id int64) Part {
	if l.fromEventRow {
		return Part{Event: id}
	}
	return Part{id, l.Subscriber}
}

// owedDelivery converts a row of events.outbox_owed. A next_retry_at of infinity marks a dead
// letter.
func owedDelivery(row eventsdb.OwedOfRow) Lack {
	l := Lack{
		Subscriber:  row.Subscriber,
		State:       Waiting,
		RetryCount:  int(row.RetryCount),
		NextRetryAt: finiteOrNil(row.NextRetryAt),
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
