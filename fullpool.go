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

// poolInterval is how often a worker checks its pools. While they have room, that costs no query.
const poolInterval = time.Second

// poolMonitor notices when one pool is full, and logs each change.
type poolMonitor struct {
	check func(context.Context) error // It returns nil or [pgsession.ErrPoolFull].
	log   zerolog.Logger
	full  atomic.Pointer[error]
}

// update checks the pool, and returns an error if it is full.
func (m *poolMonitor) update(ctx context.Context) error {
	err := m.check(ctx)
	switch {
	case err != nil:
		if before := m.full.Swap(&err); before == nil {
			m.log.Warn().Err(err).Msg("pool_full")
		}
	case ctx.Err() == nil: // An interrupted check shows nothing.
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

// poolMonitors has a monitor for the worker's pool, and after it one for each other pool of its
// handlers.
type poolMonitors []*poolMonitor

func (w *Worker) newPoolMonitors(own *pgxpool.Pool) poolMonitors {
	pools := []boundedPool{pgxPool{own}}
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
			m.check = func(ctx context.Context) error { return checkSQLPool(ctx, pool, own) }
		default:
			continue
		}
		monitors = append(monitors, m)
	}
	return monitors
}

// ofWorker returns the monitor of the pool through which the worker marks events.
func (ms poolMonitors) ofWorker() *poolMonitor { return ms[0] }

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

// checkSQLPool is [pgsession.CheckPool] for database/sql. The worker's pool leads to the same
// database, and so shows whether that answers.
func checkSQLPool(ctx context.Context, pool sqlPool, own *pgxpool.Pool) error {
	if !pool.exhausted() {
		return nil
	}
	waiting, cancel := context.WithTimeout(ctx, pgsession.FullAfter)
	defer cancel()
	conn, err := pool.db.Conn(waiting)
	if err == nil {
		_ = conn.Close() // It returns the connection, which cannot fail.
		return nil
	}
	if waiting.Err() == nil || !pgsession.Answers(ctx, own) {
		return nil
	}
	return pgsession.PoolFull(pool.size(), "SetMaxOpenConns")
}
