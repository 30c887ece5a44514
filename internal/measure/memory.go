package measure

import (
	"context"
	"errors"
	"fmt"
	"os"

	"github.com/outbox/outbox/internal/lib/pause"
	"github.com/outbox/outbox/migrations"
)

// memory measures the resident set size of a worker with a backlog, in a child process.
type memory struct {
	events, aggregates int
	// If repeated is not 0, each event's data is one letter repeated that many times. PostgreSQL
	// compresses it to about 1% of its size. The run then lasts until all events are delivered.
	repeated int
}

func (m memory) preload(ctx context.Context, db *Database) error {
	if m.repeated == 0 {
		_, err := db.preload(ctx, drain{events: m.events, aggregates: m.aggregates, bytes: 20}, 0)
		return err
	}
	// Copy the first row, so that PostgreSQL compresses the payload only once.
	const insert = "INSERT INTO events.outbox (aggregate_type, aggregate_id, event_type, payload) "
	return db.exec(ctx,
		fmt.Sprintf(insert+`VALUES ('order', md5('0')::uuid, 'order.placed', jsonb_build_object('version', 1, 'data', repeat('x', %d)))`, m.repeated),
		fmt.Sprintf(insert+`SELECT aggregate_type, md5(mod(n, %d)::text)::uuid, event_type, payload
			FROM events.outbox, generate_series(1, %d) n`, m.aggregates, m.events-1))
}

func (m memory) run(ctx context.Context, t *trial) ([]Figure, error) {
	if err := checkProc(); err != nil {
		return nil, err
	}
	db, err := t.database(ctx, migrations.NotifyGated)
	if err != nil {
		return nil, err
	}
	if err := m.preload(ctx, db); err != nil {
		return nil, err
	}
	p, err := t.process(ctx, db)
	if err != nil {
		return nil, err
	}
	if err := pause.For(ctx, t.budget/2); err != nil {
		return nil, err
	}
	blocked, err := p.mebibytes("VmRSS")
	if err != nil {
		return nil, err
	}
	if err := p.release(); err != nil {
		return nil, err
	}
	if err := pause.For(ctx, t.budget/2); err != nil {
		return nil, err
	}
	if m.repeated > 0 {
		if err := db.waitPublished(ctx); err != nil {
			return nil, err
		}
	}
	peak, err := p.mebibytes("VmHWM")
	return []Figure{{Unit: "blocked-MiB", Value: blocked}, {Unit: "peak-MiB", Value: peak}}, err
}

// checkProc returns an error if /proc is unavailable, because mebibytes depends on it.
func checkProc() error {
	if _, err := os.Stat("/proc/self/status"); err != nil {
		return fmt.Errorf("%w here: it needs Linux", errors.ErrUnsupported)
	}
	return nil
}

// mebibytes returns a field of /proc/PID/status, such as VmRSS, in MiB. See proc(5).
func (p *process) mebibytes(name string) (size float64, err error) {
	text, err := os.ReadFile(fmt.Sprintf("/proc/%d/status", p.Process.Pid))
	if err != nil {
		return 0, err
	}
	_, err = fmt.Sscanf(field(string(text), name), "%f kB", &size)
	return size / 1024, err
}
