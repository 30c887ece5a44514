package pgsession

import (
	"context"
	"sync/atomic"
	"time"

	"github.com/jackc/pgx/v5"
	"github.com/jackc/pgx/v5/pgxpool"

	"github.com/outbox/outbox/internal/pg/eventsdb"
)

// Pool is a *pgxpool.Pool, or the result of [WithSpare].
type Pool interface {
	eventsdb.DBTX
	Beginner
	Acquire(context.Context) (*pgxpool.Conn, error)
	Config() *pgxpool.Config
	Stat() *pgxpool.Stat
	Reset()
}

// WithSpare returns the pool for a worker's own statements. They use spare, a pool of one
// connection that nobody else uses, and shared while that connection is busy. So they make progress
// even if handlers fill shared, or if the server refuses logins. spare may be nil.
//
// The result's Config and Stat describe shared.
func WithSpare(shared, spare *pgxpool.Pool) Pool {
	if spare == nil || spare == shared {
		return shared
	}
	p := &sparedPool{shared: shared, spare: spare}
	p.DBTX = poolStatements(p)
	return p
}

// Size returns the most connections that pool can have.
func Size(pool Pool) int {
	size := int(pool.Stat().MaxConns())
	if _, hasSpare := pool.(*sparedPool); hasSpare {
		size++
	}
	return size
}

type sparedPool struct {
	eventsdb.DBTX
	shared, spare *pgxpool.Pool
	claimed       atomic.Bool // a call of Acquire is about to take the spare, if that is idle
}

func (p *sparedPool) Config() *pgxpool.Config { return p.shared.Config() }
func (p *sparedPool) Stat() *pgxpool.Stat     { return p.shared.Stat() }

func (p *sparedPool) Reset() {
	p.shared.Reset()
	p.spare.Reset()
}

// Acquire returns a connection of whichever pool has one first.
func (p *sparedPool) Acquire(ctx context.Context) (*pgxpool.Conn, error) {
	claims := p.claimed.CompareAndSwap(false, true)
	if claims {
		defer p.claimed.Store(false)
	}
	first := p.spare
	second := p.shared
	headStart := acquireTimeout
	switch {
	case claims && p.spare.Stat().IdleConns() > 0:
	case p.shared.Stat().IdleConns() > 0:
		first = p.shared
		second = p.spare
	default:
		headStart = 0
	}
	return acquireEither(ctx, first, second, headStart)
}

// acquireEither asks first for a connection, and after headStart or a failure also second. It fails
// only if both do.
func acquireEither(ctx context.Context, first, second *pgxpool.Pool, headStart time.Duration) (*pgxpool.Conn, error) {
	type acquired struct {
		pool *pgxpool.Pool
		conn *pgxpool.Conn
		err  error
	}
	results := make(chan acquired)
	decided := make(chan struct{})
	waitCtx, cancel := context.WithCancel(context.WithoutCancel(ctx))
	pending := 0
	defer func() {
		close(decided)
		if pending == 0 {
			cancel()
		} else {
			time.AfterFunc(FullAfter, cancel) // Interrupting a pool's hook would close its connection.
		}
	}()
	ask := func(pool *pgxpool.Pool) {
		pending++
		go func() {
			conn, err := Acquire(waitCtx, pool)
			select {
			case results <- acquired{pool, conn, err}:
			case <-decided:
				if err == nil {
					conn.Release()
				}
			}
		}()
	}

	ask(first)
	next := second
	askNext := time.NewTimer(headStart)
	defer askNext.Stop()
	var failed acquired
	for {
		select {
		case <-ctx.Done():
			return nil, ctx.Err()
		case <-askNext.C:
			ask(next)
		case r := <-results:
			pending--
			if r.err == nil {
				return r.conn, nil
			}
			if failed.err != nil && failed.pool != r.pool {
				return nil, failed.err
			}
			failed = r
			unasked := askNext.Stop()
			if unasked {
				ask(next)
			}
			next = r.pool // The other pool may stay full for longer than logins fail.
			askNext.Reset(FullAfter)
		}
	}
}

func (p *sparedPool) Begin(ctx context.Context) (pgx.Tx, error) {
	return p.BeginTx(ctx, pgx.TxOptions{})
}

func (p *sparedPool) BeginTx(ctx context.Context, options pgx.TxOptions) (pgx.Tx, error) {
	conn, err := p.Acquire(ctx)
	if err != nil {
		return nil, err
	}
	tx, err := conn.BeginTx(ctx, options)
	if err != nil {
		conn.Release()
		return nil, err
	}
	return pooledTx{tx, conn}, nil
}

// pooledTx returns its connection to the pool when it ends.
type pooledTx struct {
	pgx.Tx
	conn *pgxpool.Conn
}

func (tx pooledTx) Commit(ctx context.Context) error {
	defer tx.conn.Release()
	return tx.Tx.Commit(ctx)
}

func (tx pooledTx) Rollback(ctx context.Context) error {
	defer tx.conn.Release()
	return tx.Tx.Rollback(ctx)
}
