package pgsession_test

import (
	"testing"
	"time"

	"github.com/jackc/pgx/v5"

	"github.com/outbox/outbox/internal/lab/testrig/pgtest"
	"github.com/outbox/outbox/internal/pg/pgsession"
)

func TestKeepAlive(t *testing.T) {
	t.Parallel()
	db := pgtest.EmptyDatabase(t)
	// keepAlive runs work under KeepAlive, and passes it the backend's pid.
	keepAlive := func(t *testing.T, work func(tx pgx.Tx, pid uint32) error) error {
		conn := db.Connect(t)
		return pgsession.Within(t.Context(), conn, pgsession.Writing, func(tx pgx.Tx) error {
			return pgsession.KeepAlive(t.Context(), tx, func(tx pgx.Tx) error { return work(tx, conn.PgConn().PID()) })
		})
	}

	t.Run("restarts the server's idle timer while the work waits", func(t *testing.T) {
		t.Parallel()
		err := keepAlive(t, func(tx pgx.Tx, pid uint32) error {
			const nextIdle = `SELECT state_change FROM pg_stat_activity
				WHERE pid = $1 AND state = 'idle in transaction' AND state_change > $2`
			var idleSince time.Time
			for range 3 {
				pgtest.Eventually(t, func() error { return db.Pool.QueryRow(t.Context(), nextIdle, pid, idleSince).Scan(&idleSince) })
			}
			_, err := tx.Exec(t.Context(), "SELECT")
			return err
		})
		if err != nil {
			t.Error(err)
		}
	})

	t.Run("does not disturb a statement that outlasts the interval", func(t *testing.T) {
		t.Parallel()
		err := keepAlive(t, func(tx pgx.Tx, _ uint32) error {
			return tx.QueryRow(t.Context(), "SELECT FROM pg_sleep(0.4)").Scan()
		})
		if err != nil {
			t.Error(err)
		}
	})

	t.Run("fails if the server ends the transaction meanwhile", func(t *testing.T) {
		t.Parallel()
		err := keepAlive(t, func(tx pgx.Tx, pid uint32) error {
			closed := tx.Conn().PgConn().CleanupDone()
			db.Exec(t, "SELECT pg_terminate_backend($1)", pid)
			<-closed
			return nil
		})
		if err == nil {
			t.Error("no error")
		}
	})
}

func TestOwnCallbacksKeepTheIdleLimit(t *testing.T) {
	t.Parallel()
	conn := pgtest.EmptyDatabase(t).Connect(t)
	ctx := pgsession.WithOwnCallbacks(t.Context())
	var limit string
	err := pgsession.Within(ctx, conn, pgsession.Writing, func(tx pgx.Tx) error {
		return pgsession.Callback(ctx, tx, func() error {
			return tx.QueryRow(ctx, "SHOW idle_in_transaction_session_timeout").Scan(&limit)
		})
	})
	if err != nil || limit != "8s" {
		t.Errorf("limit %q, error %v", limit, err)
	}
}
