package measure

import (
	"context"
	"fmt"
	"time"

	"github.com/outbox/outbox/internal/lib/pause"
)

// rest measures the server load of a worker that has delivered one event and is then idle. WAL is
// counted for the whole server, so nothing else may use the server.
func rest(ctx context.Context, t *trial) ([]Figure, error) {
	a, db, err := startWorkerArm(ctx, t)
	if err != nil {
		return nil, err
	}
	// This session is in another database, so its own transactions do not count.
	observer, err := t.session(ctx, t.server.config.ConnConfig.Copy())
	if err != nil {
		return nil, err
	}
	if err := a.publishAndWait(ctx); err != nil {
		return nil, err
	}
	// Only the second half of the budget is measured. Sessions report their statistics up to 10 s
	// late, and the background writer logs a record up to 15 s after the last write.
	var transactions, wal [2]float64
	var at [2]time.Time
	for i := range at {
		if err := pause.For(ctx, t.budget/2); err != nil {
			return nil, err
		}
		err := observer.QueryRow(ctx, `
			SELECT xact_commit + xact_rollback, pg_current_wal_insert_lsn() - '0/0'
			FROM pg_catalog.pg_stat_database WHERE datname = $1`, db.Name).Scan(&transactions[i], &wal[i])
		if err != nil {
			return nil, fmt.Errorf("read the server's statistics: %w", err)
		}
		at[i] = time.Now()
	}
	took := at[1].Sub(at[0])
	return []Figure{
		{Unit: "transactions/s", Value: (transactions[1] - transactions[0]) / took.Seconds()},
		{Unit: "WAL-B/min", Value: (wal[1] - wal[0]) / took.Minutes()},
	}, nil
}
