package measure

import (
	"context"
	"time"

	"github.com/jackc/pgx/v5"
	"golang.org/x/sync/errgroup"

	"github.com/outbox/outbox"
)

const (
	// floorFetch is how many rows the floor of Latency reads at once.
	floorFetch = 50
	// floorPage and floorMarkers are the settings with which the floor of Drain is fastest.
	floorPage    = 1000
	floorMarkers = 2
)

// fetchNew is the floor of Latency: it reads new events by id. It misses an event that commits
// after one with a higher id. conn must listen for notifications.
func fetchNew(ctx context.Context, conn *pgx.Conn, fetched *arrivals) error {
	var last int64
	for {
		page, err := fetchPage(ctx, conn, last, floorFetch)
		if err != nil {
			return err
		}
		for _, id := range page {
			last = id
			fetched.add(id)
		}
		if len(page) < floorFetch {
			_, err := conn.WaitForNotification(ctx)
			if err != nil {
				return err
			}
		}
	}
}

// fetchPage reads up to limit unpublished events with ids above after, and returns their ids.
func fetchPage(ctx context.Context, conn querier, after int64, limit int) (ids []int64, err error) {
	rows, err := conn.Query(ctx, `
		SELECT id, aggregate_type, aggregate_id, event_type, payload, occurred_at FROM events.outbox
		WHERE published_at IS NULL AND id > $1 ORDER BY id LIMIT $2`, after, limit)
	if err != nil {
		return nil, err
	}
	var e outbox.Event
	_, err = pgx.ForEachRow(rows, []any{&e.ID, &e.AggregateType, &e.AggregateID, &e.Type, &e.Data, &e.OccurredAt}, func() error {
		ids = append(ids, e.ID)
		return nil
	})
	return ids, err
}

// querier is a connection or a pool.
type querier interface {
	Query(ctx context.Context, sql string, args ...any) (pgx.Rows, error)
}

// drainBarely is the floor of Drain: one goroutine reads pages of events, and two others mark them
// as published. It measures from the arrival of the first page until the last UPDATE has finished.
func drainBarely(ctx context.Context, db *Database, _ int, limit time.Duration) (took time.Duration, err error) {
	pages := make(chan []int64, floorMarkers)
	all, ctx := errgroup.WithContext(ctx)
	for range floorMarkers {
		all.Go(func() error {
			for page := range pages {
				if _, err := db.pool.Exec(ctx, "UPDATE events.outbox SET published_at = now() WHERE id = ANY ($1)", page); err != nil {
					return err
				}
			}
			return nil
		})
	}
	page, err := fetchPage(ctx, db.pool, 0, floorPage)
	began := time.Now()
	for err == nil && len(page) > 0 && (limit == 0 || time.Since(began) < limit) {
		select {
		case pages <- page:
			page, err = fetchPage(ctx, db.pool, page[len(page)-1], floorPage)
		case <-ctx.Done():
			err = ctx.Err()
		}
	}
	close(pages)
	if markErr := all.Wait(); markErr != nil {
		err = markErr
	}
	return time.Since(began), err
}
