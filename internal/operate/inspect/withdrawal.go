package inspect

import (
	"context"
	"slices"

	"github.com/outbox/outbox/internal/group/reasons"
	"github.com/outbox/outbox/internal/operate/states"
	"github.com/outbox/outbox/internal/operate/transaction"
	"github.com/outbox/outbox/internal/pg/errtext"
	"github.com/outbox/outbox/internal/pg/eventsdb"
)

// FindWithdrawals returns the withdrawal of each of the given deliveries that is withdrawn.
func FindWithdrawals(ctx context.Context, db transaction.DB, parts []states.Part) (found map[states.Part]reasons.Withdrawal, err error) {
	defer errtext.Wrap(&err, "find withdrawals")
	err = transaction.Read(ctx, db, func(q *eventsdb.Queries) error {
		found, err = WithdrawalsAmong(ctx, reasons.NewLog(q), parts)
		return err
	})
	return found, err
}

func WithdrawalsAmong(ctx context.Context, log *reasons.Log, parts []states.Part) (map[states.Part]reasons.Withdrawal, error) {
	found := make(map[states.Part]reasons.Withdrawal)
	for page := range slices.Chunk(parts, FindPageSize) {
		withdrawals, err := log.Withdrawals(ctx, states.EventIDs(page))
		if err != nil {
			return nil, err
		}
		for _, part := range page {
			if w := withdrawals.Of(part.Event, part.Subscriber); w != nil {
				found[part] = *w
			}
		}
	}
	return found, nil
}

// addWithdrawals fills in the Withdrawal of the events and of their deliveries.
func addWithdrawals(ctx context.Context, r *states.Roster, events []states.Event) error {
	var dead []int64
	for _, e := range events {
		if e.State == states.Dead {
			dead = append(dead, e.ID)
		}
	}
	withdrawals, err := r.Log.Withdrawals(ctx, dead)
	if err != nil {
		return err
	}
	for i := range events {
		setWithdrawals(&events[i], withdrawals)
	}
	return nil
}

func setWithdrawals(e *states.Event, withdrawals *reasons.Withdrawals) {
	if e.State == states.Dead && len(e.LackedBy) == 0 {
		e.Withdrawal = withdrawals.Of(e.ID, "")
	}
	for i, l := range e.LackedBy {
		name := l.Subscriber
		if l.FromEventRow {
			name = ""
		}
		if l.State == states.Dead {
			e.LackedBy[i].Withdrawal = withdrawals.Of(e.ID, name)
		}
	}
}
