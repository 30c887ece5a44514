package measure

import (
	"context"
	"errors"
	"fmt"
	"time"

	"github.com/outbox/outbox"
	"github.com/outbox/outbox/migrations"
)

func inGroup(name string) Option {
	return func(_ context.Context, c *outbox.Config) error {
		c.Group = name
		return nil
	}
}

// Down returns a workload in which one group is stopped while another handles the given number of
// events. It measures the running group's latency, and then how fast the stopped group catches up.
func Down(events int) Workload {
	return Workload{Name: fmt.Sprint("Down/events=", events), Budget: 12 * time.Second, run: down(events).run}
}

// down implements [Down]. Its value is the number of events in the backlog.
type down int

func (d down) run(ctx context.Context, t *trial) ([]Figure, error) {
	if err := checkProc(); err != nil {
		return nil, err
	}
	floor, err := d.startFloor(ctx, t)
	if err != nil {
		return nil, err
	}
	running, db, err := d.startBesideStopped(ctx, t)
	if err != nil {
		return nil, err
	}
	// The first warm-up event also waits until the running group has drained the backlog.
	if err := oneByOne(ctx, t.budget, running, floor); err != nil {
		return nil, err
	}
	var rows, undelivered int
	err = db.pool.QueryRow(ctx, `SELECT
		(SELECT count(*) FROM events.outbox_owed) + (SELECT count(*) FROM events.outbox_mark WHERE subscriber LIKE 'stopped/%'),
		(SELECT count(*) FROM events.outbox)`).Scan(&rows, &undelivered)
	if err != nil {
		return nil, fmt.Errorf("count rows: %w", err)
	}
	caughtUp, err := catchUp(ctx, t, db, undelivered)
	return append([]Figure{
		compare("p50-us", running.fromCommit.at(50), floor.fromCommit.at(50)),
		compare("p99-us", running.fromCommit.at(99), floor.fromCommit.at(99)),
		{Unit: "rows", Value: float64(rows)},
	}, caughtUp...), err
}

// startFloor starts a single group on an outbox with the same number of events, all published.
func (d down) startFloor(ctx context.Context, t *trial) (*latencyArm, error) {
	a, db, err := latency{}.newArm(ctx, t, migrations.NotifyGated)
	if err != nil {
		return nil, err
	}
	if err := db.preloadPublished(ctx, int(d)); err != nil {
		return nil, err
	}
	return a, a.start(ctx, t, db, int64(d), inGroup("running"))
}

// startBesideStopped registers one group and stops it, inserts the backlog, and starts a second
// group.
func (d down) startBesideStopped(ctx context.Context, t *trial) (*latencyArm, *Database, error) {
	a, db, err := latency{}.newArm(ctx, t, migrations.NotifyGated)
	if err != nil {
		return nil, nil, err
	}
	w, err := startWorker(ctx, db, &tally{}, inGroup("stopped"))
	if err != nil {
		return nil, nil, err
	}
	if err := errors.Join(w.waitReady(ctx), w.stop()); err != nil {
		return nil, nil, err
	}
	if _, err := db.preload(ctx, drain{bytes: 20, aggregates: 100_000, events: int(d)}, 0); err != nil {
		return nil, nil, err
	}
	return a, db, a.start(ctx, t, db, int64(d), inGroup("running"))
}

// catchUp runs the stopped group in a child process, and measures it until all events are marked as
// published.
func catchUp(ctx context.Context, t *trial, db *Database, events int) ([]Figure, error) {
	p, err := t.process(ctx, db, processGroup+"=stopped", fmt.Sprint(processEvents, "=", events))
	if err != nil {
		return nil, err
	}
	began := time.Now()
	if err := p.release(); err != nil {
		return nil, err
	}
	if !p.output.Scan() {
		return nil, errors.New("the group has not caught up")
	}
	handled := time.Since(began)
	if err := db.waitPublished(ctx); err != nil {
		return nil, err
	}
	published := time.Since(began)
	peak, err := p.mebibytes("VmHWM")
	return []Figure{
		{Unit: "events/s", Value: ratio(float64(events), handled.Seconds())},
		{Unit: "published/s", Value: ratio(float64(events), published.Seconds())},
		{Unit: "peak-MiB", Value: peak},
	}, err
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
		SELECT 'order', lpad(to_hex(n / 10), 32, '0')::uuid, 'order.placed', '{"version": 1, "data": "xxxxxxxxxxxxxxxxxx"}', now()
		FROM (SELECT generate_series(1, %d) AS n) ids;
		EXECUTE definitions;
	END $$`, events))
	if err != nil {
		return fmt.Errorf("preload events: %w", err)
	}
	return d.vacuum(ctx)
}
