package pgsession_test

import (
	"context"
	"testing"
	"time"

	"github.com/jackc/pgx/v5"
	"github.com/jackc/pgx/v5/pgxpool"

	"github.com/outbox/outbox/internal/lab/testrig/expect"
	"github.com/outbox/outbox/internal/lab/testrig/pgtest"
	"github.com/outbox/outbox/internal/pg/pgsession"
)

// opaquePool has an empty configuration, like a pool from pgxpool.New2.
type opaquePool struct{ *pgxpool.Pool }

func (opaquePool) Config() *pgxpool.Config { return &pgxpool.Config{ConnConfig: &pgx.ConnConfig{}} }

func TestFullPoolThatCannotBeCopied(t *testing.T) {
	t.Parallel()
	pool := opaquePool{pgtest.EmptyDatabase(t).Pool}
	for range pool.Stat().MaxConns() {
		conn, err := pool.Acquire(t.Context())
		expect.NoError(t, err)
		defer conn.Release()
	}
	unreachable, err := pgxpool.New(t.Context(), "host=/nowhere")
	expect.NoError(t, err)
	defer unreachable.Close()

	expect.Equal(t, "renewed", pgsession.Renew(t.Context(), pool), false)
	expect.Error(t, pgsession.CheckPool(t.Context(), pool, nil), "pool is full")
	expect.NoError(t, pgsession.CheckPool(t.Context(), pool, unreachable))
	ctx, cancel := context.WithTimeout(t.Context(), time.Millisecond)
	defer cancel()
	expect.Error(t, pgsession.EvenIfFull(ctx, pool, func(*pgx.Conn) error { return nil }), "pool is full")
}

// A database that resumes during the check answers its test connection, and also frees the pool.
func TestPoolThatWaitedForTheDatabaseIsNotFull(t *testing.T) {
	t.Parallel()
	var held *pgxpool.Conn
	config := pgtest.EmptyDatabase(t).Pool.Config()
	config.MaxConns = 1
	config.BeforeConnect = func(context.Context, *pgx.ConnConfig) error {
		if held != nil {
			held.Release()
		}
		return nil
	}
	pool, err := pgxpool.NewWithConfig(t.Context(), config)
	expect.NoError(t, err)
	defer pool.Close()
	held, err = pool.Acquire(t.Context())
	expect.NoError(t, err)
	defer held.Release()

	expect.NoError(t, pgsession.CheckPool(t.Context(), pool, nil))
}

func TestHangingLoginOfTheSpareIsNotAFullPool(t *testing.T) {
	t.Parallel()
	config := pgtest.EmptyDatabase(t).Pool.Config()
	config.MaxConns = 1
	shared, err := pgxpool.NewWithConfig(t.Context(), config.Copy())
	expect.NoError(t, err)
	defer shared.Close()
	held, err := shared.Acquire(t.Context())
	expect.NoError(t, err)
	defer held.Release()
	config.BeforeConnect = func(ctx context.Context, _ *pgx.ConnConfig) error {
		<-ctx.Done()
		return ctx.Err()
	}
	spare, err := pgxpool.NewWithConfig(t.Context(), config)
	expect.NoError(t, err)
	defer spare.Close()

	expect.Error(t, pgsession.CheckPool(t.Context(), pgsession.WithSpare(shared, spare), nil), "still logging in: 1 of 2")
}
