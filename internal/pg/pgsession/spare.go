package pgsession

import (
	"context"
	"time"

	"github.com/jackc/pgx/v5"
	"github.com/jackc/pgx/v5/pgxpool"

	"github.com/outbox/outbox/db/eventsdb"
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

type sparedPool struct {
	eventsdb.DBTX
	shared, spare *pgxpool.Pool
}

func (p *sparedPool) Config() *pgxpool.Config { return p.shared.Config() }
func (p *sparedPool) Stat() *pgxpool.Stat     { return p.shared.Stat() }

func (p *sparedPool) Reset() {
	p.shared.Reset()
	p.spare.Reset()
}

// Acquire returns a connection of whichever pool has one first.
func (p *sparedPool) Acquire(ctx context.Context) (*pgxpool.Conn, error) {
	first := p.spare
	second := p.shared
	headStart := acquireTimeout
	switch {
	case p.spare.Stat().IdleConns() > 0:
	case p.shared.Stat().IdleConns() > 0:
		first = p.shared
		second = p.spare
	default:
		headStart = 0
	}

	type acquired struct {
		conn *pgxpool.Conn
		err  error
	}
	results := make(chan acquired)
	decided := make(chan struct{})
	waitCtx, cancel := context.WithCancel(context.WithoutCancel(ctx))
	defer func() {
		close(decided)
		time.AfterFunc(FullAfter, cancel) // Interrupting a pool's hook would close its connection.
	}()
	ask := func(pool *pgxpool.Pool) {
		conn, err := pool.Acquire(waitCtx)
		select {
		case results <- acquired{conn, err}:
		case <-decided:
			if err == nil {
				conn.Release()
			}
		}
	}

	go ask(first)
	askSecond := time.NewTimer(headStart)
	defer askSecond.Stop()
	var firstErr error
	for {
		select {
		case <-ctx.Done():
			return nil, ctx.Err()
		case <-askSecond.C:
			go ask(second)
		case r := <-results:
			if r.err == nil {
				return r.conn, nil
			}
			if firstErr != nil {
				return nil, firstErr
			}
			firstErr = r.err
			unasked := askSecond.Stop()
			if unasked {
				go ask(second)
			}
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
