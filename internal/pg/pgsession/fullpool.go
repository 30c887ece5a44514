package pgsession

import (
	"context"
	"errors"
	"fmt"
	"time"

	"github.com/jackc/pgx/v5"
	"github.com/jackc/pgx/v5/pgxpool"

	"github.com/outbox/outbox/internal/pg/errtext"
)

// ErrPoolFull says that the database answers, but all connections of a pool are in use.
var ErrPoolFull = errors.New("the connection pool is full")

const (
	// FullAfter is how long a pool may take to hand out a connection before it counts as full.
	FullAfter = time.Second
	// answerTimeout limits the connection that tells a full pool from a silent database.
	answerTimeout = 3 * time.Second
)

// PoolFull returns the error for a full pool of a size. setting names the way to enlarge it.
func PoolFull(size int, setting string) error {
	return fmt.Errorf("%w: all its connections (%d) are in use; raise %s, or find what holds them", ErrPoolFull, size, setting)
}

// CheckPool returns [ErrPoolFull] if a pool has no free connection within [FullAfter], although the
// database answers. It returns no other error, and runs no statement while the pool has room.
func CheckPool(ctx context.Context, pool *pgxpool.Pool) error {
	if !Exhausted(pool) {
		return nil
	}
	waiting, cancel := context.WithTimeout(ctx, FullAfter)
	defer cancel()
	conn, err := pool.Acquire(waiting)
	if err == nil {
		conn.Release()
		return nil
	}
	// A silent database fills a pool too, with statements that wait for their answers.
	if waiting.Err() == nil || !Answers(ctx, pool) {
		return nil
	}
	return PoolFull(int(pool.Stat().MaxConns()), "pool_max_conns")
}

// Exhausted reports whether a pool can open no more connections, and has at most one idle. That
// one may just be passing to the next caller in the pool's queue.
func Exhausted(pool *pgxpool.Pool) bool {
	stat := pool.Stat()
	return stat.TotalConns() >= stat.MaxConns() && stat.IdleConns() <= 1 && stat.AcquiredConns() > 0
}

// Answers reports whether a pool's database answers on a connection outside of the pool. A refusal,
// such as "too many connections", is an answer.
func Answers(ctx context.Context, pool *pgxpool.Pool) bool {
	ctx, cancel := context.WithTimeout(ctx, answerTimeout)
	defer cancel()
	conn, err := connectBeside(ctx, pool)
	if err != nil {
		return errtext.SQLState(err) != ""
	}
	defer conn.Close(ctx)
	return conn.Ping(ctx) == nil
}

// acquireTimeout is how long [EvenIfFull] waits for a connection of an exhausted pool.
const acquireTimeout = 200 * time.Millisecond

// EvenIfFull calls do with a connection of the pool, or with a temporary one if the pool has none
// free. It is for the few statements that explain an incident, since many incidents fill the pool.
func EvenIfFull(ctx context.Context, pool *pgxpool.Pool, do func(*pgx.Conn) error) error {
	waiting := ctx
	if Exhausted(pool) {
		var cancel context.CancelFunc
		waiting, cancel = context.WithTimeout(ctx, acquireTimeout)
		defer cancel()
	}
	pooled, err := pool.Acquire(waiting)
	if err == nil {
		err = do(pooled.Conn())
		pooled.Release()
		renewIfReadOnly(ctx, pool, err)
		return err
	}
	if waiting.Err() == nil || ctx.Err() != nil {
		return err
	}
	conn, err := connectBeside(ctx, pool)
	if err != nil {
		return err
	}
	defer conn.Close(ctx)
	if setUp := pool.Config().AfterConnect; setUp != nil { // It may choose the role.
		if err := setUp(ctx, conn); err != nil {
			return err
		}
	}
	return do(conn)
}
