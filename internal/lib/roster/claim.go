package roster

import (
	"context"
	"fmt"

	"github.com/jackc/pgx/v5"

	"github.com/outbox/outbox/db/eventsdb"
)

// claim gives some events that had no subscriber to those that want them now.
//
// It holds the roster's lock. Without it, a second replica would wait for the rows of the first
// one, find them gone, and deliver later events while the first one still claims earlier ones.
func (r *Registrar) claim(ctx context.Context, conn *pgx.Conn, q *eventsdb.Queries) (more bool, err error) {
	subscriptions := wanted(r.Subscribers)
	claimable, err := q.Claimable(ctx, subscriptions.WantedTypes)
	if err != nil {
		return false, fmt.Errorf("look for events without a subscriber: %w", err)
	}
	if !claimable {
		return false, nil
	}
	var claimed int64
	err = underLock(ctx, conn, func(q *eventsdb.Queries) error {
		claimed, err = q.ClaimOwed(ctx, subscriptions)
		return err
	})
	if err != nil {
		return false, fmt.Errorf("claim events without a subscriber: %w", err)
	}
	if claimed > 0 {
		r.Log.Info().Int64("events", claimed).Msg("events_claimed")
	}
	return claimed > 0, nil
}
