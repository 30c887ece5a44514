package measure

import (
	"context"
	"fmt"
	"sync/atomic"
	"time"

	"github.com/outbox/outbox"
	"github.com/outbox/outbox/internal/lib/pause"
	"github.com/outbox/outbox/migrations"
)

// Scheduled returns two workloads for an outbox with many events scheduled for later days. waiting
// is the number of those events. The first workload measures the latency of ordinary events,
// against an outbox without scheduled events. The second measures how late scheduled events reach
// their handler.
func Scheduled(waiting int) []Workload {
	s := scheduled(waiting)
	return []Workload{
		{Name: fmt.Sprint("Scheduled/idle/waiting=", waiting), Budget: 15 * time.Second, run: s.idle},
		{Name: fmt.Sprint("Scheduled/lateness/waiting=", waiting), Budget: 20 * time.Second, run: s.lateness},
	}
}

// scheduled implements [Scheduled]. Its value is the number of events scheduled for later days.
type scheduled int

func (s scheduled) preload(ctx context.Context, db *Database) error {
	err := db.exec(ctx, fmt.Sprintf(`INSERT INTO events.outbox_scheduled (key, due_at, aggregate_type, aggregate_id, event_type, payload)
		SELECT n, now() + interval '1 day' + n * interval '1 s', 'order', md5(n::text)::uuid, 'Due', '{"version": 1, "data": null}'
		FROM generate_series(1, %d) n`, s), "VACUUM ANALYZE events.outbox_scheduled")
	if err != nil {
		return err
	}
	return db.vacuum(ctx)
}

func (s scheduled) idle(ctx context.Context, t *trial) ([]Figure, error) {
	with, db, err := latency{}.startWorker(ctx, t, nil)
	if err != nil {
		return nil, err
	}
	without, _, err := latency{}.startWorker(ctx, t, nil)
	if err != nil {
		return nil, err
	}
	if err := s.preload(ctx, db); err != nil {
		return nil, err
	}
	if err := oneByOne(ctx, t.budget, with, without); err != nil {
		return nil, err
	}
	return percentiles(with.fromCommit, without.fromCommit), nil
}

// lateness schedules bursts of events two seconds ahead. Between bursts no event is due soon, so
// the worker must discover the next burst by polling. The server must share this machine's clock.
func (s scheduled) lateness(ctx context.Context, t *trial) ([]Figure, error) {
	const (
		burst = 50
		ahead = 2 * time.Second
	)
	db, err := t.database(ctx, migrations.NotifyGated)
	if err != nil {
		return nil, err
	}
	if err := s.preload(ctx, db); err != nil {
		return nil, err
	}
	var late durations
	var left, early atomic.Int64
	w, err := t.worker(ctx, db, outbox.Typed(func(_ context.Context, _ *outbox.Event, due time.Time) error {
		by := time.Since(due)
		late.add(by)
		if by < 0 {
			early.Add(1)
		}
		left.Add(-1)
		return nil
	}))
	if err != nil {
		return nil, err
	}
	for began := time.Now(); len(late.values) == 0 || time.Since(began) < t.budget; {
		left.Store(burst)
		_, err := db.pool.Exec(ctx, `SELECT events.schedule('', due, 'order', n, 'Due', to_jsonb(due))
			FROM (SELECT n, now() + $1::interval + random() * interval '1 s' FROM generate_series(1, $2) n) e (n, due)`, ahead, burst)
		if err != nil {
			return nil, fmt.Errorf("schedule: %w", err)
		}
		if err := pause.For(ctx, ahead); err != nil {
			return nil, err
		}
		if err := w.waitUntil(ctx, func() bool { return left.Load() == 0 }); err != nil {
			return nil, err
		}
	}
	return []Figure{
		{Unit: "p99-us", Value: late.at(99)},
		{Unit: "p50-us", Value: late.at(50)},
		{Unit: "max-us", Value: late.at(100)},
		{Unit: "early", Value: float64(early.Load())},
	}, nil
}
