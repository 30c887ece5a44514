package pgsession_test

import (
	"context"
	"errors"
	"fmt"
	"sync/atomic"
	"testing"

	"github.com/jackc/pgx/v5"
	"github.com/jackc/pgx/v5/pgxpool"

	"github.com/outbox/outbox/internal/lab/testrig/pgtest"
	"github.com/outbox/outbox/internal/pg/pgsession"
)

// A statement gets a connection if either pool can provide one, now or after a refused login.
func TestWithSpare(t *testing.T) {
	t.Parallel()
	db := pgtest.EmptyDatabase(t)
	poolThat := func(t *testing.T, state string) *pgxpool.Pool {
		config := db.Pool.Config()
		config.MaxConns = 1
		config.MinConns = 0
		var logins atomic.Int32
		config.BeforeConnect = func(context.Context, *pgx.ConnConfig) error {
			login := logins.Add(1)
			if state == "refuses" || state == "refuses once" && login == 1 {
				return errors.New("refused")
			}
			return nil
		}
		pool, err := pgxpool.NewWithConfig(t.Context(), config)
		if err != nil {
			t.Fatal(err)
		}
		t.Cleanup(pool.Close)
		if state != "is idle" && state != "is full" {
			return pool
		}
		conn, err := pool.Acquire(t.Context())
		if err != nil {
			t.Fatal(err)
		}
		t.Cleanup(conn.Release)
		if state == "is idle" {
			conn.Release()
		}
		return pool
	}

	pairs := [][2]string{{"refuses", "refuses"}, {"is full", "refuses once"}, {"refuses once", "is full"}}
	for _, sound := range []string{"is idle", "is empty"} {
		for _, other := range []string{"is idle", "is empty", "is full", "refuses"} {
			pairs = append(pairs, [2]string{sound, other}, [2]string{other, sound})
		}
	}
	for i, pair := range pairs {
		t.Run(fmt.Sprintf("shared %s, spare %s", pair[0], pair[1]), func(t *testing.T) {
			t.Parallel()
			pool := pgsession.WithSpare(poolThat(t, pair[0]), poolThat(t, pair[1]))
			err := pgsession.Within(t.Context(), pool, pgsession.Reading, func(pgx.Tx) error { return nil })
			if wantErr := i == 0; (err != nil) != wantErr {
				t.Errorf("the error is %v", err)
			}
		})
	}
}
