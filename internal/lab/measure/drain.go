package measure

import (
	"context"
	"crypto/rand"
	"encoding/base64"
	"errors"
	"fmt"
	"sync/atomic"
	"time"

	"github.com/outbox/outbox"
	"github.com/outbox/outbox/internal/lab/measure/stats"
	"github.com/outbox/outbox/internal/pg/errtext"
	"github.com/outbox/outbox/migrations"
)

// drain measures how fast a worker drains a backlog, with a handler that does nothing.
type drain struct {
	bytes      int // the size of each event's data
	aggregates int
	events     int
}

// workload returns d as a [Workload] with the given Budget and Share.
func (d drain) workload(budget time.Duration, share float64) Workload {
	name := fmt.Sprintf("Drain/bytes=%d/aggregates=%d/events=%d", d.bytes, d.aggregates, d.events)
	return Workload{Name: name, Budget: budget, Share: share, run: d.run}
}

// drainer drains a backlog and returns the elapsed time. It stops early after limit, unless limit
// is 0.
type drainer func(ctx context.Context, db *Database, events int, limit time.Duration) (took time.Duration, err error)

func (d drain) run(ctx context.Context, t *trial) ([]Figure, error) {
	db, err := t.database(ctx, migrations.NotifyGated)
	if err != nil {
		return nil, err
	}
	// A round has four steps: each of the two arms inserts a backlog and drains it.
	return d.compare(ctx, t, db, drainByWorker, drainBarely, t.budget/4)
}

// compare measures worker and floor alternately, until another round would exceed the budget. limit
// bounds each insertion and each drain of a backlog, unless it is 0.
func (d drain) compare(ctx context.Context, t *trial, db *Database, worker, floor drainer, limit time.Duration) ([]Figure, error) {
	var rates [2][]float64
	backlog := d.events
	began := time.Now()
	for rounds := time.Duration(1); ; rounds++ {
		for _, i := range t.server.nextOrder() {
			arm := []drainer{worker, floor}[i]
			if err := db.exec(ctx, "TRUNCATE events.outbox CASCADE"); err != nil {
				return nil, err
			}
			rate, made, err := d.once(ctx, db, arm, limit)
			if err != nil {
				return nil, err
			}
			rates[i] = append(rates[i], rate)
			backlog = min(backlog, made)
		}
		if took := time.Since(began); took+took/rounds > t.budget {
			break
		}
	}
	return []Figure{
		Compare("events/s", stats.Median(rates[0]), stats.Median(rates[1])),
		{Unit: "backlog", Value: float64(backlog)},
	}, nil
}

// once inserts a backlog and drains it. It returns the events per second and the backlog's size.
func (d drain) once(ctx context.Context, db *Database, drain drainer, limit time.Duration) (rate float64, events int, err error) {
	events, err = db.preload(ctx, d, limit)
	if err != nil {
		return 0, 0, err
	}
	took, err := drain(ctx, db, events, limit)
	if err != nil {
		return 0, 0, err
	}
	var left int
	if err := db.pool.QueryRow(ctx, "SELECT count(*) FROM events.outbox WHERE published_at IS NULL").Scan(&left); err != nil {
		return 0, 0, fmt.Errorf("count events: %w", err)
	}
	if left > 0 && (limit == 0 || took < limit) {
		return 0, 0, fmt.Errorf("%d events were left unpublished", left)
	}
	return ratio(float64(events-left), took.Seconds()), events, nil
}

// tally is a handler that counts the events it receives.
type tally struct {
	handled atomic.Int64
	began   atomic.Pointer[time.Time] // the start of the first delivery
}

// begin records that a delivery started some time ago.
func (t *tally) begin(ago time.Duration) {
	if t.began.Load() == nil {
		t.began.CompareAndSwap(nil, new(time.Now().Add(-ago)))
	}
}

func (t *tally) Handle(context.Context, *outbox.Event) error {
	t.begin(0)
	t.handled.Add(1)
	return nil
}

// drainByWorker is a [drainer] that uses a real worker. It measures from the first delivery until
// the last event is marked as published.
func drainByWorker(ctx context.Context, db *Database, events int, limit time.Duration) (time.Duration, error) {
	t := &tally{}
	return t.drain(ctx, db, outbox.Config{}, events, limit, func(w *outbox.Worker) error { return w.Subscribe(outbox.AnyType, "bench", t) })
}

// drain runs a worker that delivers a backlog. Its handler or observer must count its events in t.
func (t *tally) drain(ctx context.Context, db *Database, c outbox.Config, events int, limit time.Duration, subscribe func(*outbox.Worker) error) (took time.Duration, err error) {
	var published atomic.Int64
	c.Observer.Settled = func(b outbox.SettledBatch) {
		if b.Err == nil {
			published.Add(int64(b.Published))
		}
	}
	w, err := startProgram(ctx, db, c, subscribe)
	if err != nil {
		return 0, err
	}
	err = w.waitUntil(ctx, func() bool {
		first := t.began.Load()
		late := first != nil && limit > 0 && time.Since(*first) > limit
		return late || published.Load() >= int64(events) && w.settled()
	})
	if err != nil {
		return 0, errors.Join(err, w.stop())
	}
	took = time.Since(*t.began.Load())
	err = w.stop()
	switch n := t.handled.Load(); {
	case n < int64(events):
		// The limit cut the run short. Include the shutdown, which settled the last events.
		took = time.Since(*t.began.Load())
	case n > int64(events) && err == nil:
		err = fmt.Errorf("%d events were handled %d times", events, n)
	}
	return took, err
}

// preloadChunk is how many events one statement inserts.
const preloadChunk = 10_000

// preload inserts the backlog that b describes, and returns the number of events inserted. It stops
// early after limit, unless limit is 0.
func (d *Database) preload(ctx context.Context, b drain, limit time.Duration) (events int, err error) {
	// The data is random, so that PostgreSQL cannot compress it.
	random := make([]byte, b.bytes)
	_, _ = rand.Read(random) // never fails
	data := base64.RawURLEncoding.EncodeToString(random)[:max(b.bytes-2, 1)]
	for began := time.Now(); events < b.events && (events == 0 || limit == 0 || time.Since(began) < limit); {
		chunk := min(preloadChunk, b.events-events)
		_, err := d.pool.Exec(ctx, `
			INSERT INTO events.outbox (aggregate_type, aggregate_id, event_type, payload)
			SELECT 'order', lpad(to_hex(n % $3), 32, '0')::uuid, 'order.placed', jsonb_build_object('version', 1, 'data', $4::text)
			FROM generate_series($1::bigint, $2) n`, events+1, events+chunk, b.aggregates, data)
		if err != nil {
			return 0, fmt.Errorf("preload events: %w", err)
		}
		events += chunk
	}
	return events, d.vacuum(ctx)
}

// vacuum runs VACUUM and, if the role may, CHECKPOINT. Otherwise PostgreSQL would run them later,
// and slow down only one arm.
func (d *Database) vacuum(ctx context.Context) error {
	if err := d.exec(ctx, "VACUUM (ANALYZE) events.outbox"); err != nil {
		return err
	}
	err := d.exec(ctx, "CHECKPOINT")
	if errtext.SQLState(err) == errtext.InsufficientPrivilege {
		return nil
	}
	return err
}
