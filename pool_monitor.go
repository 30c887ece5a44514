package outbox

import (
	"context"
	"slices"
	"sync"
	"sync/atomic"
	"time"

	"github.com/jackc/pgx/v5/pgxpool"
	"github.com/rs/zerolog"

	"github.com/outbox/outbox/internal/lib/pause"
	"github.com/outbox/outbox/internal/pg/pgsession"
)

// poolInterval is how often a worker checks its pools. The check runs no query while a pool has
// free connections.
const poolInterval = time.Second

// poolMonitor detects that a connection pool is exhausted, which would otherwise look like a slow
// database. It logs when the pool becomes full and when it recovers.
type poolMonitor struct {
	// check returns nil or [pgsession.ErrPoolFull].
	check func(context.Context) error
	log   zerolog.Logger
	full  atomic.Pointer[error] // the last check's error, or nil
}

// update checks the pool, and returns an error if it is full.
func (m *poolMonitor) update(ctx context.Context) error {
	err := m.check(ctx)
	switch {
	case err != nil:
		if before := m.full.Swap(&err); before == nil {
			m.log.Warn().Err(err).Msg("pool_full")
		}
	case ctx.Err() == nil: // An interrupted check is inconclusive.
		if before := m.full.Swap(nil); before != nil {
			m.log.Info().Msg("pool_recovered")
		}
	}
	return m.err()
}

// err returns the result of the last check.
func (m *poolMonitor) err() error {
	if err := m.full.Load(); err != nil {
		return *err
	}
	return nil
}

// poolMonitors holds one monitor for each pool. The worker's pool comes first, followed by any
// other pools that transactional handlers use.
type poolMonitors []*poolMonitor

func (w *Worker) newPoolMonitors(workerPool *pgxpool.Pool) poolMonitors {
	pools := []boundedPool{pgxPool{workerPool}}
	for _, a := range w.allAdmissions() {
		if pool := a.pool(); pool != nil && !slices.Contains(pools, pool) {
			pools = append(pools, pool)
		}
	}

	var monitors poolMonitors
	for _, pool := range pools {
		m := &poolMonitor{log: w.cfg.Log}
		switch pool := pool.(type) {
		case pgxPool:
			m.check = func(ctx context.Context) error { return pgsession.CheckPool(ctx, pool.pool) }
		case sqlPool:
			m.check = func(ctx context.Context) error { return checkSQLPool(ctx, pool, workerPool) }
		default:
			continue
		}
		monitors = append(monitors, m)
	}
	return monitors
}

// workerPool returns the monitor of the pool through which the worker writes outcomes.
func (ms poolMonitors) workerPool() *poolMonitor { return ms[0] }

// run checks the pools until ctx ends.
func (ms poolMonitors) run(ctx context.Context) {
	var running sync.WaitGroup
	for _, m := range ms {
		running.Go(func() {
			for pause.For(ctx, poolInterval) == nil {
				_ = m.update(ctx) // The log and Health report it.
			}
		})
	}
	running.Wait()
}

// err returns the error of the first pool that is full, or nil.
func (ms poolMonitors) err() error {
	for _, m := range ms {
		if err := m.err(); err != nil {
			return err
		}
	}
	return nil
}

// checkSQLPool is [pgsession.CheckPool] for database/sql. It uses workerPool, which connects to the
// same database, to distinguish a full pool from an unresponsive server.
func checkSQLPool(ctx context.Context, pool sqlPool, workerPool *pgxpool.Pool) error {
	if !pool.exhausted() {
		return nil
	}
	waitCtx, cancel := context.WithTimeout(ctx, pgsession.FullAfter)
	defer cancel()
	conn, err := pool.db.Conn(waitCtx)
	if err == nil {
		_ = conn.Close() // Close only returns the connection to the pool, and cannot fail here.
		return nil
	}
	if waitCtx.Err() == nil || !pgsession.Answers(ctx, workerPool) {
		return nil
	}
	return pgsession.PoolFull(pool.size(), "SetMaxOpenConns")
}
