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
		conn, err := pool.Acquire(tryCtx)
		timedOut := err != nil && tryCtx.Err() != nil && ctx.Err() == nil
		cancel()
		if !timedOut {
			return conn, err
		}
	}
	return pool.Acquire(ctx)
}
