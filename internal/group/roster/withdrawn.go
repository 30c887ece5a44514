package roster

import (
	"context"
	"fmt"
	"slices"

	"github.com/jackc/pgx/v5"

	"github.com/outbox/outbox/internal/group/reasons"
	"github.com/outbox/outbox/internal/lib/timeout"
	"github.com/outbox/outbox/internal/pg/eventsdb"
)

// keepWithdrawn stops the withdrawn events that the subscribers would get because they have gained
// a type. Those are still unread, have waited for a standby, or have just been claimed.
func (r *Registrar) keepWithdrawn(ctx context.Context, conn *pgx.Conn, q *eventsdb.Queries) error {
	ids, err := reasons.NewLog(q).EverWithdrawn(ctx)
	if err != nil {
		return err
	}
	for page := range slices.Chunk(ids, pageRows) {
		timeout.Progress(ctx)
		err := withRosterLock(ctx, conn, func(_ pgx.Tx, q *eventsdb.Queries) error { return r.stopWithdrawn(ctx, q, page) })
		if err != nil {
			return fmt.Errorf("stop withdrawn events: %w", err)
		}
	}
	return nil
}

// stopWithdrawn gives the subscribers a dead letter for each of the events that is withdrawn from
// them, or only sets their bit if an operator has discarded it.
func (r *Registrar) stopWithdrawn(ctx context.Context, q *eventsdb.Queries, ids []int64) error {
	if err := q.TuneLookups(ctx); err != nil {
		return err
	}
	coming, err := q.DeliveriesToCome(ctx, eventsdb.DeliveriesToComeParams{Subscribers: r.Names(), Ids: ids})
	if err != nil || len(coming) == 0 {
		return err
	}
	if err := q.LockEvents(ctx, ids); err != nil {
		return err
	}
	withdrawals, err := reasons.NewLog(q).Withdrawals(ctx, ids)
	if err != nil {
		return err
	}

	var dead eventsdb.StoreWithdrawnParams
	discarded := make(map[string][]int64)
	for _, d := range coming {
		switch w := withdrawals.Of(d.ID, d.Name); {
		case w == nil:
		case w.Discarded:
			discarded[d.Name] = append(discarded[d.Name], d.ID)
		default:
			dead.Ids = append(dead.Ids, d.ID)
			dead.Subscribers = append(dead.Subscribers, d.Name)
		}
	}
	for name, ids := range discarded {
		if err := q.MarkEvents(ctx, eventsdb.MarkEventsParams{Subscriber: name, Ids: ids, Finished: ids}); err != nil {
			return err
		}
	}
	_, err = q.StoreWithdrawn(ctx, dead)
	return err
}
