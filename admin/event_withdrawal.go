package admin

import (
	"context"
	"slices"
	"time"

	"github.com/google/uuid"

	"github.com/outbox/outbox/internal/group/reasons"
	"github.com/outbox/outbox/internal/operate/states"
	"github.com/outbox/outbox/internal/operate/transaction"
	"github.com/outbox/outbox/internal/pg/eventsdb"
)

// Withdrawal is the call of [Withdraw] that has stopped a delivery.
type Withdrawal struct {
	// Action is the id to pass to [PartsOfAction].
	Action uuid.UUID `json:"action"`
	// By names the operator.
	By string `json:"by"`
	// At is when the delivery was withdrawn.
	At time.Time `json:"at"`
	// Discarded is true if its dead letter has been discarded since.
	Discarded bool `json:"discarded,omitempty"`
	// DeadLetter is true if the delivery has a dead letter, so that [Retry] gets it back. Otherwise
	// [ResendParts] does.
	DeadLetter bool `json:"dead_letter"`
}

// FindWithdrawals returns the withdrawal of each of the given deliveries that is withdrawn.
func FindWithdrawals(ctx context.Context, db DB, parts []Part) (found map[Part]Withdrawal, err error) {
	defer wrapError(&err, "find withdrawals")
	err = transaction.Read(ctx, db, func(q *eventsdb.Queries) error {
		found, err = withdrawalsAmong(ctx, reasons.NewLog(q), parts)
		return err
	})
	return found, err
}

func withdrawalsAmong(ctx context.Context, log *reasons.Log, parts []Part) (map[Part]Withdrawal, error) {
	found := make(map[Part]Withdrawal)
	for page := range slices.Chunk(parts, findPageSize) {
		withdrawals, err := log.Withdrawals(ctx, eventIDs(page))
		if err != nil {
			return nil, err
		}
		for _, part := range page {
			if w := withdrawals.Of(part.Event, part.Subscriber); w != nil {
				found[part] = Withdrawal(*w)
			}
		}
	}
	return found, nil
}

// addWithdrawals fills in the Withdrawal of the events and of their deliveries.
func addWithdrawals(ctx context.Context, r *states.Roster, events []Event) error {
	var dead []int64
	for _, e := range events {
		if e.State == Dead {
			dead = append(dead, e.ID)
		}
	}
	withdrawals, err := r.Log.Withdrawals(ctx, dead)
	if err != nil {
		return err
	}
	for i := range events {
		events[i].addWithdrawals(withdrawals)
	}
	return nil
}

func (e *Event) addWithdrawals(withdrawals *reasons.Withdrawals) {
	if e.State == Dead && len(e.LackedBy) == 0 {
		e.Withdrawal = (*Withdrawal)(withdrawals.Of(e.ID, ""))
	}
	for i, l := range e.LackedBy {
		name := l.Subscriber
		if l.fromEventRow {
			name = ""
		}
		if l.State == Dead {
			e.LackedBy[i].Withdrawal = (*Withdrawal)(withdrawals.Of(e.ID, name))
		}
	}
}
