package pgsession

import (
	"context"
	"errors"
	"fmt"
	"time"

	"github.com/jackc/pgx/v5"

	"github.com/outbox/outbox/internal/lib/timeout"
	"github.com/outbox/outbox/internal/pg/errtext"
	"github.com/outbox/outbox/internal/pg/pgusable"
)

// ErrPoolFull means that the database responds, but all connections of a pool are in use.
var ErrPoolFull = errors.New("the connection pool is full")

// ErrSlowLogin means that a pool has no free connection because it is still opening some.
var ErrSlowLogin = errors.New("a login to the database is slow")

const (
	// FullAfter is how long a pool may take to hand out a connection before it counts as full.
	FullAfter = time.Second
	// probeTimeout limits the test connection that distinguishes a full pool from an unresponsive
	// database.
	probeTimeout = 3 * time.Second
)

// PoolFull wraps [ErrPoolFull] with the pool's size and the name of the setting that enlarges it.
func PoolFull(size int, setting string) error {
	return fmt.Errorf("%w: all its connections (%d) are in use; raise %s, or find what holds them", ErrPoolFull, size, setting)
}

// slowLogin wraps [ErrSlowLogin] with the number of the pool's logins that are in progress.
func slowLogin(pool Pool, logins int) error {
	return fmt.Errorf("%w: the pool has no free connection (still logging in: %d of %d); "+
		"check the network, the server's authentication and the pool's hooks", ErrSlowLogin, logins, Size(pool))
}

// CheckPool returns an error if pool has no free connection within [FullAfter] although the
// database responds: [ErrSlowLogin] if the pool waits for a login, and otherwise [ErrPoolFull]. It
// returns no other error, and runs no statement unless the pool is exhausted.
//
// It asks the database with the configuration of pool. If that cannot be copied, it uses that of
// other, which leads to the same database. If other is nil, it assumes that the database responds.
func CheckPool(ctx context.Context, pool, other Pool) error {
	if !Exhausted(pool) || !acquireTimesOut(ctx, pool, FullAfter) {
		return nil
	}
	wasLoggingIn := pendingLogins(pool) > 0
	if pgusable.Copyable(pool) {
		other = pool
	}
	// An unresponsive database also fills the pool, with statements that never return.
	if other != nil && !Answers(ctx, other) {
		return nil
	}

	// The database may have resumed only now, and a login may have begun only a moment ago.
	secondWait := acquireTimeout
	if wasLoggingIn {
		secondWait = FullAfter
	}
	if !acquireTimesOut(ctx, pool, secondWait) {
		return nil
	}
	if logins := pendingLogins(pool); wasLoggingIn && logins > 0 {
		return slowLogin(pool, logins)
	}
	return PoolFull(Size(pool), "pool_max_conns")
}

// acquireTimesOut reports whether pool provides neither a connection nor an error within limit.
func acquireTimesOut(ctx context.Context, pool Pool, limit time.Duration) bool {
	ctx, cancel := context.WithTimeout(ctx, limit)
	defer cancel()
	conn, err := Acquire(ctx, pool)
	if err != nil {
		return ctx.Err() != nil
	}
	conn.Release()
	return false
}

// pendingLogins returns the number of connections that pool is opening. They count towards its
// size.
func pendingLogins(pool Pool) int {
	logins := pool.Stat().ConstructingConns()
	if p, hasSpare := pool.(*sparedPool); hasSpare {
		logins += p.spare.Stat().ConstructingConns()
	}
	return int(logins)
}

// Exhausted reports whether pool has reached its maximum size and has at most one idle connection.
// A single idle connection may just be on its way to the next waiting caller.
func Exhausted(pool Pool) bool {
	stat := pool.Stat()
	return stat.TotalConns() >= stat.MaxConns() && stat.IdleConns() <= 1 && stat.AcquiredConns() > 0
}

// Answers reports whether the pool's database responds on a new connection outside the pool. A
// server error, such as "too many connections", counts as a response.
func Answers(ctx context.Context, pool Pool) bool {
	ctx, cancel := timeout.PerWait(ctx, probeTimeout)
	defer cancel()
	conn, err := connectOutsidePool(ctx, pool)
	if err != nil {
		return errtext.SQLState(err) != ""
	}
	defer conn.Close(ctx)
	return conn.Ping(ctx) == nil
}

// acquireTimeout is how long a statement waits for a pool, if it can get a connection elsewhere.
const acquireTimeout = 200 * time.Millisecond

// EvenIfFull calls do with a connection from pool, or with a temporary connection if none is free.
// It is meant for the few statements that diagnose an incident, because many incidents fill the
// pool. If the pool's configuration cannot be copied, it waits for the pool, and returns
// [ErrPoolFull] or [ErrSlowLogin] when ctx ends.
func EvenIfFull(ctx context.Context, pool Pool, do func(*pgx.Conn) error) error {
	waitCtx := ctx
	full := Exhausted(pool)
	hasOtherWay := full && pgusable.Copyable(pool)
	if hasOtherWay {
		var cancel context.CancelFunc
		waitCtx, cancel = context.WithTimeout(ctx, acquireTimeout)
		defer cancel()
	}
	pooled, err := Acquire(waitCtx, pool)
	if err == nil {
		err = do(pooled.Conn())
		pooled.Release()
		renewIfReadOnly(ctx, pool, err)
		return err
	}
	if full && !hasOtherWay && ctx.Err() != nil {
		if logins := pendingLogins(pool); logins > 0 {
			return slowLogin(pool, logins)
		}
		return PoolFull(Size(pool), "pool_max_conns")
	}
	if waitCtx.Err() == nil || ctx.Err() != nil {
		return err
	}

	conn, err := connectOutsidePool(ctx, pool)
	if err != nil {
		return err
	}
	defer conn.Close(ctx)
	if setUp := pool.Config().AfterConnect; setUp != nil { // The hook may run SET ROLE.
		if err := setUp(ctx, conn); err != nil {
			return err
		}
	}
	return do(conn)
}
