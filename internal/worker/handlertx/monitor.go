package handlertx

import (
	"context"
	"errors"
	"slices"
	"sync"
	"sync/atomic"
	"time"

	"github.com/rs/zerolog"

	"github.com/outbox/outbox/internal/lib/pause"
	"github.com/outbox/outbox/internal/pg/pgsession"
)

// monitorInterval is how often a worker checks its pools. The check runs no query while a pool has
// free connections.
const monitorInterval = time.Second

// Monitor detects that a connection pool is exhausted, which would otherwise look like a slow
// database. It logs when the pool becomes full or waits for a login, and when it recovers.
type Monitor struct {
	// check returns nil, [pgsession.ErrPoolFull] or [pgsession.ErrSlowLogin].
	check func(context.Context) error
	log   zerolog.Logger
	full  atomic.Pointer[error] // the last check's error, or nil
}

// Update checks the pool, and returns an error if it has no free connection.
func (m *Monitor) Update(ctx context.Context) error {
	err := m.check(ctx)
	switch {
	case err != nil:
		before := m.full.Swap(&err)
		slowLogin := errors.Is(err, pgsession.ErrSlowLogin)
		switch {
		case before != nil && errors.Is(*before, pgsession.ErrSlowLogin) == slowLogin:
		case slowLogin:
			m.log.Warn().Err(err).Msg("login_slow")
		default:
			m.log.Warn().Err(err).Msg("pool_full")
		}
	case ctx.Err() == nil: // An interrupted check is inconclusive.
		if before := m.full.Swap(nil); before != nil {
			m.log.Info().Msg("pool_recovered")
		}
	}
	return m.Err()
}

// Err returns the result of the last check.
func (m *Monitor) Err() error {
	if err := m.full.Load(); err != nil {
		return *err
	}
	return nil
}

// Monitors holds one monitor for each pool of a worker.
type Monitors []*Monitor

// NewMonitors returns a monitor for main, followed by those for any other pools that transactional
// handlers use.
func (s *Subscribers) NewMonitors(main pgsession.Pool) Monitors {
	var monitors Monitors
	add := func(check func(context.Context) error) {
		monitors = append(monitors, &Monitor{check: check, log: s.Log})
	}
	add(func(ctx context.Context) error { return pgsession.CheckPool(ctx, main, nil) })

	seen := []boundedPool{boundedPGX(s.ServicePool)}
	for _, a := range s.bounded() {
		if slices.Contains(seen, a.pool()) {
			continue
		}
		seen = append(seen, a.pool())
		switch pool := a.pool().(type) {
		case pgxPool:
			add(func(ctx context.Context) error { return pgsession.CheckPool(ctx, pool.pool, main) })
		case sqlPool:
			add(func(ctx context.Context) error { return checkSQLPool(ctx, pool, main) })
		}
	}
	return monitors
}

// Main returns the monitor of the service's pool, or of the worker's own.
func (ms Monitors) Main() *Monitor { return ms[0] }

// Run checks the pools until ctx ends.
func (ms Monitors) Run(ctx context.Context) {
	var running sync.WaitGroup
	for _, m := range ms {
		running.Go(func() {
			for pause.For(ctx, monitorInterval) == nil {
				_ = m.Update(ctx) // The log and Health report it.
			}
		})
	}
	running.Wait()
}

// Err returns the error of the first pool that is full, or nil.
func (ms Monitors) Err() error {
	for _, m := range ms {
		if err := m.Err(); err != nil {
			return err
		}
	}
	return nil
}

// checkSQLPool is [pgsession.CheckPool] for database/sql. It uses main, which connects to the same
// database, to distinguish a full pool from an unresponsive server.
func checkSQLPool(ctx context.Context, pool sqlPool, main pgsession.Pool) error {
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
	if waitCtx.Err() == nil || !pgsession.Answers(ctx, main) {
		return nil
	}
	return pgsession.PoolFull(pool.size(), "SetMaxOpenConns")
}
