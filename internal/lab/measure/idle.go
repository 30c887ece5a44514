package measure

import (
	"context"
	"runtime/debug"
	"time"

	"github.com/outbox/outbox"
	"github.com/outbox/outbox/internal/lab/measure/cputime"
	"github.com/outbox/outbox/internal/lib/pause"
	"github.com/outbox/outbox/migrations"
)

// idle measures the queries and CPU time of an idle worker. The CPU time covers the whole process,
// so nothing else may run in it.
func idle(ctx context.Context, t *trial) ([]Figure, error) {
	db, err := t.database(ctx, migrations.NotifyGated)
	if err != nil {
		return nil, err
	}
	w, err := t.worker(ctx, db, ignore, outbox.Config{})
	if err != nil {
		return nil, err
	}
	debug.FreeOSMemory() // Keep the garbage of earlier workloads out of the measurement.
	if err := pause.For(ctx, t.budget/4); err != nil {
		return nil, err
	}
	began := time.Now()
	statements := w.statements.n.Load()
	cpu := cputime.Self()
	if err := pause.For(ctx, t.budget*3/4); err != nil {
		return nil, err
	}
	took := time.Since(began).Seconds()
	figures := []Figure{{Unit: "queries/s", Value: float64(w.statements.n.Load()-statements) / took}}
	if cpu >= 0 {
		figures = append(figures, Figure{Unit: "cpu-%", Value: 100 * (cputime.Self() - cpu).Seconds() / took})
	}
	return figures, nil
}
