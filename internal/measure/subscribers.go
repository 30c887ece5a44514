package measure

import (
	"context"
	"errors"
	"fmt"
	"sync/atomic"
	"time"

	"github.com/jackc/pgx/v5"

	"github.com/outbox/outbox"
	"github.com/outbox/outbox/internal/measure/cputime"
	"github.com/outbox/outbox/migrations"
)

// Subscribers returns workloads in which one worker delivers a backlog of the given size to one
// subscriber, or to three. They have no budget, and run until the backlog is drained.
func Subscribers(events int) (plan []Workload) {
	for _, n := range []int{1, 3} {
		for _, aggregates := range []int{100_000, 100} {
			plan = append(plan, Workload{
				Name: fmt.Sprintf("Subscribers/n=%d/aggregates=%d/events=%d", n, aggregates, events),
				run:  fanOut{n, drain{bytes: 20, aggregates: aggregates, events: events}}.run,
			})
		}
	}
	return plan
}

// fanOut measures the CPU time of worker and server. Nothing else may run in this process.
type fanOut struct {
	subscribers int
	backlog     drain
}

func (f fanOut) run(ctx context.Context, t *trial) ([]Figure, error) {
	db, err := t.database(ctx, migrations.NotifyGated)
	if err != nil {
		return nil, err
	}
	if _, err := db.preload(ctx, f.backlog, 0); err != nil {
		return nil, err
	}
	conn, err := t.session(ctx, db.Config().ConnConfig)
	if err != nil {
		return nil, err
	}
	var began time.Time
	if err := conn.QueryRow(ctx, "SELECT now()").Scan(&began); err != nil {
		return nil, err
	}
	before := processTime()
	took, err := f.deliver(ctx, t, db)
	if err != nil {
		return nil, err
	}
	worker := processTime() - before
	server, err := sessionTime(ctx, conn, began)
	perEvent := func(d time.Duration) float64 { return d.Seconds() * 1e6 / float64(f.backlog.events) }
	return []Figure{
		{Unit: "cpu-us", Value: perEvent(worker + server)},
		{Unit: "worker-cpu-us", Value: perEvent(worker)},
		{Unit: "server-cpu-us", Value: perEvent(server)},
		{Unit: "events/s", Value: ratio(float64(f.backlog.events), took.Seconds())},
	}, err
}

// deliver returns the time from the first handler call until all events are delivered to every
// subscriber and marked as published. It leaves the worker running, so that the CPU time of its
// sessions can still be read.
func (f fanOut) deliver(ctx context.Context, t *trial, db *Database) (time.Duration, error) {
	var calls tally
	var published atomic.Int64
	w, err := startWorker(ctx, db, &calls, func(_ context.Context, c *outbox.Config) error {
		c.Observer.Attached = func(w *outbox.Worker) {
			for n := 2; n <= f.subscribers; n++ {
				// Run returns any error from Subscribe.
				_ = w.Subscribe(outbox.AnyType, fmt.Sprint("bench", n), &calls)
			}
		}
		c.Observer.Settled = func(b outbox.SettledBatch) {
			if b.Err == nil {
				published.Add(int64(b.Published))
			}
		}
		return nil
	})
	if err != nil {
		return 0, err
	}
	t.atEnd(w.stop)
	want := int64(f.subscribers * f.backlog.events)
	err = w.waitUntil(ctx, func() bool {
		time.Sleep(5 * time.Millisecond) // Poll rarely: each check counts as the worker's CPU time.
		return calls.handled.Load() >= want && published.Load() >= int64(f.backlog.events) && w.settled()
	})
	if err != nil {
		return 0, err
	}
	if n := calls.handled.Load(); n != want {
		return 0, fmt.Errorf("handlers were called %d times instead of %d", n, want)
	}
	return time.Since(*calls.began.Load()), nil
}

// sessionTime returns the total CPU time of the database's sessions that started after the given
// time.
func sessionTime(ctx context.Context, conn *pgx.Conn, after time.Time) (sum time.Duration, err error) {
	rows, _ := conn.Query(ctx, `SELECT pid FROM pg_catalog.pg_stat_activity
		WHERE datname = current_database() AND backend_type = 'client backend' AND backend_start > $1`, after)
	pids, err := pgx.CollectRows(rows, pgx.RowTo[int])
	if err != nil {
		return 0, fmt.Errorf("list the worker's sessions: %w", err)
	}
	for _, pid := range pids {
		if cputime.IsSession(pid, conn.Config().Database) {
			sum += cputime.Process(pid)
		}
	}
	if sum == 0 {
		return 0, fmt.Errorf("%w here: it needs Linux, and a server on this machine", errors.ErrUnsupported)
	}
	return sum, nil
}
