package pgsession

import (
	"context"
	"time"

	"github.com/jackc/pgx/v5/pgxpool"
)

// PingTimeout is how long an idle connection may take to respond before its pool replaces it.
const PingTimeout = 5 * time.Second

// Acquire is pool.Acquire, but gives up an idle connection that is silent for [PingTimeout].
//
// pgx pings an idle connection before it hands it out, and a service's pool has no timeout for that
// by default. Only a deadline ends the ping: after a cancellation, it occupies the connection for
// another minute. A caller that finds no idle connection gets no deadline, so that it keeps its
// place among those that wait.
func Acquire(ctx context.Context, pool Pool) (*pgxpool.Conn, error) {
	_, hasSpare := pool.(*sparedPool)
	if hasSpare { // It calls Acquire for each of its pools.
		return pool.Acquire(ctx)
	}
	for tries := pool.Stat().IdleConns(); tries > 0; tries = min(tries-1, pool.Stat().IdleConns()) {
		tryCtx, cancel := context.WithTimeout(ctx, PingTimeout)
		conn, err := acquireWithBackoff(tryCtx, pool)
		timedOut := err != nil && tryCtx.Err() != nil && ctx.Err() == nil
		cancel()
		if !timedOut {
			return conn, err
		}
	}
	return acquireWithBackoff(ctx, pool)
}

// acquireWithBackoff is pool.Acquire, but obeys the [LoginBackoff] in ctx if the pool would have to
// log in. The connections that the pool already has stay in use.
func acquireWithBackoff(ctx context.Context, pool Pool) (conn *pgxpool.Conn, err error) {
	backoff := loginBackoffOf(ctx, pool)
	if backoff.lastRejection() == nil || !needsLogin(pool.Stat()) {
		conn, err = pool.Acquire(ctx)
		backoff.recordRejection(err)
		return conn, err
	}
	err = backoff.Try(ctx, func(ctx context.Context) error {
		conn, err = pool.Acquire(ctx)
		return err
	})
	return conn, err
}

func needsLogin(stat *pgxpool.Stat) bool {
	return stat.IdleConns() == 0 && stat.AcquiredConns() < stat.MaxConns()
}
