package measure

import (
	"context"
	"errors"
	"fmt"
	"os"

	"github.com/outbox/outbox/internal/lib/pause"
	"github.com/outbox/outbox/migrations"
)

// memory measures the peak resident set size of a worker with a backlog, in a child process. Its
// handlers block for half of the budget. The run lasts until all events are delivered.
type memory struct {
	events int // each of another aggregate
	// Each event's data is one letter, repeated this many times. PostgreSQL compresses it to about
	// 1% of its size.
	repeated int
}

func (m memory) preload(ctx context.Context, db *Database) error {
	// Copy the first row, so that PostgreSQL compresses the payload only once.
	const insert = "INSERT INTO events.outbox (aggregate_type, aggregate_id, event_type, payload) "
	return db.exec(ctx,
		fmt.Sprintf(insert+`VALUES ('order', md5('0')::uuid, 'order.placed', jsonb_build_object('version', 1, 'data', repeat('x', %d)))`, m.repeated),
		fmt.Sprintf(insert+`SELECT aggregate_type, md5(n::text)::uuid, event_type, payload
			FROM events.outbox, generate_series(1, %d) n`, m.events-1))
}

func (m memory) run(ctx context.Context, t *trial) ([]Figure, error) {
	if _, err := os.Stat("/proc/self/status"); err != nil {
		return nil, fmt.Errorf("%w here: it needs Linux", errors.ErrUnsupported)
	}
	db, err := t.database(ctx, migrations.NotifyGated)
	if err != nil {
		return nil, err
	}
	if err := m.preload(ctx, db); err != nil {
		return nil, err
	}
	p, err := t.process(db)
	if err != nil {
		return nil, err
	}
	if err := pause.For(ctx, t.budget/2); err != nil {
		return nil, err
	}
	_, err = fmt.Fprintln(p.Input) // releases the handlers
	if err != nil {
		return nil, err
	}
	if err := pause.For(ctx, t.budget/2); err != nil {
		return nil, err
	}
	if err := db.waitPublished(ctx); err != nil {
		return nil, err
	}
	peak, err := peakMebibytes(p.PID())
	return []Figure{{Unit: "peak-MiB", Value: peak}}, err
}

// peakMebibytes returns the largest resident set size that a process has had. See proc(5).
func peakMebibytes(pid int) (size float64, err error) {
	text, err := os.ReadFile(fmt.Sprintf("/proc/%d/status", pid))
	if err != nil {
		return 0, err
	}
	_, err = fmt.Sscanf(field(string(text), "VmHWM"), "%f kB", &size)
	return size / 1024, err
}
