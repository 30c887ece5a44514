// Only workers of schema 10 need this file.

package roster

import (
	"context"
	"fmt"
	"math"

	"github.com/jackc/pgx/v5"

	"github.com/outbox/outbox/db/eventsdb"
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
		ids, err := nextDeliveries(ctx, owner, after, pageSize)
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

// nextDeliveries returns the next page of event ids to convert. It queries through owner, the
// session that holds the worker's ownership lock, to keep that session busy. Standby workers
// terminate the session if it stays idle for long.
func nextDeliveries(ctx context.Context, owner *eventsdb.Queries, after, pageSize int64) ([]int64, error) {
	table, err := owner.DeliveryTable(ctx)
	if err != nil || !table.Used {
		return nil, err
	}
	if !table.Readable {
		return nil, fmt.Errorf("run GRANT SELECT ON events.outbox_delivery TO %s, and restart the worker", table.Role)
	}
	return owner.NextDeliveries(ctx, eventsdb.NextDeliveriesParams{After: after, PageSize: pageSize})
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
