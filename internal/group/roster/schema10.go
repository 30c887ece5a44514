// Only workers of schema 10 need this file.

package roster

import (
	"context"
	"fmt"
	"math"

	"github.com/jackc/pgx/v5"

	"github.com/outbox/outbox/internal/pg/eventsdb"
)

// mayBeOfSchema10 reports whether such workers may be running. They register nothing.
func (s state) mayBeOfSchema10() bool { return s.group == "" && len(s.records)+len(s.others) == 0 }

// convertDeliveries converts the events that such workers delivered to only some subscribers. They
// recorded the successful deliveries in events.outbox_delivery, and wrote no owed rows.
//
// A migration cannot do this: only a worker knows the subscribers, and old workers keep writing
// deliveries until they release the ownership. The old rows remain until their events are deleted.
func (r *Registrar) convertDeliveries(ctx context.Context, owner *eventsdb.Queries) {
	if r.Group != "" {
		return
	}
	names, patterns := flattenPatterns(r.Subscribers)
	after := int64(math.MinInt64)
	err := r.repeat(ctx, func(ctx context.Context, pageSize int64) (bool, error) {
		// The owner's session must stay busy, or standbys terminate it.
		table, err := owner.DeliveryTable(ctx)
		if err != nil || !table.Used {
			return false, err
		}
		if !table.Readable {
			return false, fmt.Errorf("run GRANT SELECT ON events.outbox_delivery TO %s, and restart the worker", table.Role)
		}
		ids, err := owner.NextDeliveries(ctx, eventsdb.NextDeliveriesParams{After: after, PageSize: pageSize})
		if err != nil || len(ids) == 0 {
			return false, err
		}
		after = ids[len(ids)-1]
		return true, r.convertPage(ctx, eventsdb.ConvertDeliveriesParams{Ids: ids, Wanting: names, WantedTypes: patterns})
	})
	if err != nil && ctx.Err() == nil {
		r.Log.Warn().Err(err).Msg("deliveries_not_converted: events that failed in part under schema 10 can go to all subscribers again")
	}
}

func (r *Registrar) convertPage(ctx context.Context, page eventsdb.ConvertDeliveriesParams) error {
	var published []int64
	err := withRosterLock(ctx, r.Pool, func(tx pgx.Tx, q *eventsdb.Queries) (err error) {
		published, err = q.ConvertDeliveries(ctx, page)
		if err != nil || len(published) == 0 || r.OnPublished == nil {
			return err
		}
		return r.OnPublished(ctx, tx, published)
	})
	if err == nil && len(published) > 0 {
		r.Log.Info().Int("events", len(published)).Msg("deliveries_converted")
	}
	return err
}
