package measure

import (
	"context"
	"fmt"
	"time"

	"github.com/outbox/outbox/migrations"
)

// restarts is how many restarts a median has.
const restarts = 5

// Restart returns the workload of a group that starts on this many published events.
func Restart(events int) Workload {
	return Workload{Name: fmt.Sprint("Restart/events=", events), run: restart(events).run}
}

type restart int

func (r restart) run(ctx context.Context, t *trial) ([]Figure, error) {
	db, err := t.database(ctx, migrations.NotifyGated)
	if err != nil {
		return nil, err
	}
	if err := db.preloadPublished(ctx, int(r)); err != nil {
		return nil, err
	}
	first, err := medianStart(ctx, db, 1)
	if err != nil {
		return nil, err
	}
	dense, err := medianStart(ctx, db, restarts)
	if err != nil {
		return nil, err
	}
	// A deleted event leaves the same as a rollback: a dead row, and an id without a bit.
	if err := db.exec(ctx, "DELETE FROM events.outbox WHERE id % 100 = 50", "VACUUM (INDEX_CLEANUP ON) events.outbox, events.outbox_mark"); err != nil {
		return nil, err
	}
	sparse, err := medianStart(ctx, db, restarts)
	return []Figure{{Unit: "restart-us", Value: dense}, {Unit: "rollbacks-us", Value: sparse}, {Unit: "first-us", Value: first}}, err
}

// medianStart publishes an event and starts a group, several times. It returns the microseconds
// from a start to the handler.
func medianStart(ctx context.Context, db *Database, starts int) (float64, error) {
	var took durations
	for range starts {
		if err := db.exec(ctx, "SELECT events.publish('order', 1, 'OrderPlaced')"); err != nil {
			return 0, err
		}
		var calls tally
		began := time.Now()
		if _, err := calls.drain(ctx, db, &calls, 1, 0, inGroup("restarted")); err != nil {
			return 0, err
		}
		took.add(calls.began.Load().Sub(began))
	}
	return took.at(50), nil
}

// preloadPublished fills an empty outbox with published events. It builds the secondary indexes
// afterwards, which is quicker.
func (d *Database) preloadPublished(ctx context.Context, events int) error {
	_, err := d.pool.Exec(ctx, fmt.Sprintf(`DO $$
	DECLARE
		names TEXT;
		definitions TEXT;
	BEGIN
		SELECT string_agg(indexrelid::regclass::text, ', '), string_agg(pg_get_indexdef(indexrelid), '; ') INTO names, definitions
		FROM pg_catalog.pg_index WHERE indrelid = 'events.outbox'::regclass AND NOT indisprimary;
		EXECUTE 'DROP INDEX ' || names;
		INSERT INTO events.outbox (aggregate_type, aggregate_id, event_type, payload, published_at)
		SELECT 'order', lpad(to_hex(n / 10), 32, '0')::uuid, 'OrderPlaced', '{"version": 1, "data": "xxxxxxxxxxxxxxxxxx"}', now()
		FROM (SELECT generate_series(1, %d) AS n) ids;
		EXECUTE definitions;
	END $$`, events))
	if err != nil {
		return fmt.Errorf("preload events: %w", err)
	}
	return d.vacuum(ctx)
}
