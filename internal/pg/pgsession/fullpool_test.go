package pgsession_test

import (
	"context"
	"testing"
	"time"

	"github.com/jackc/pgx/v5"
	"github.com/jackc/pgx/v5/pgxpool"

	"github.com/outbox/outbox/internal/pg/pgsession"
	"github.com/outbox/outbox/internal/testrig/expect"
	"github.com/outbox/outbox/internal/testrig/pgtest"
)

// opaquePool has an empty configuration, like a pool from pgxpool.New2, which pgx 5.12 lacks.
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
