package pgsession_test

import (
	"context"
	"errors"
	"fmt"
	"testing"
	"time"

	"github.com/jackc/pgx/v5"
	"github.com/jackc/pgx/v5/pgxpool"

	"github.com/outbox/outbox/internal/lab/testrig/pgtest"
	"github.com/outbox/outbox/internal/lib/timeout"
	"github.com/outbox/outbox/internal/pg/pgsession"
)

// The server must end the transaction of a process that freezes between two statements.
func TestTransactionsCannotIdleForLong(t *testing.T) {
	t.Parallel()
	conn := pgtest.EmptyDatabase(t).Connect(t)
	check := func(name string) {
		t.Helper()
		if got := show(t, conn, "idle_in_transaction_session_timeout"); got != "8s" {
			t.Errorf("%s has a limit of %q", name, got)
		}
	}
	for name, kind := range map[string]pgsession.Kind{
		"Reading": pgsession.Reading, "Snapshot": pgsession.Snapshot, "AsLogin": pgsession.AsLogin, "Owning": pgsession.Owning,
		"Writing": pgsession.Writing, "Marking": pgsession.Marking,
	} {
		err := pgsession.Within(t.Context(), conn, kind, func(pgx.Tx) error {
			check(name)
			return nil
		})
		if err != nil {
			t.Fatal(err)
		}
	}
	err := pgsession.Within(t.Context(), conn, pgsession.Owning, func(tx pgx.Tx) error {
		var batch pgx.Batch
		pgsession.QueueNextOwning(&batch)
		err := tx.SendBatch(t.Context(), &batch).Close()
		check("a renewed Owning")
		return err
	})
	if err != nil {
		t.Fatal(err)
	}
}

// The proxy behind the pooler loses all cancel requests.
func TestAbandonedTransactionEnds(t *testing.T) {
	t.Parallel()
	db := pgtest.EmptyDatabase(t)
	db.Exec(t, "CREATE TABLE locked ()")
	_, err := db.Connect(t).Exec(t.Context(), "BEGIN; LOCK locked")
	if err != nil {
		t.Fatal(err)
	}
	awaitWaiting := func(want int) {
		pgtest.Eventually(t, func() error {
			var got int
			const count = "SELECT count(*) FROM pg_stat_activity WHERE datname = current_database() AND wait_event = 'relation'"
			err := db.Pool.QueryRow(t.Context(), count).Scan(&got)
			if err == nil && got != want {
				return fmt.Errorf("%d sessions wait for the lock, want %d", got, want)
			}
			return err
		})
	}
	address := db.At(db.LikeNeon(t)).PgBouncers(t, 2).URL
	conn := connect(t, parse(t, address))
	ctx, giveUp := context.WithCancel(t.Context())
	defer giveUp()
	ended := make(chan error, 1)
	go func() {
		ended <- pgsession.Within(ctx, conn, pgsession.Writing, func(tx pgx.Tx) error { return tx.QueryRow(ctx, "TABLE locked").Scan() })
	}()
	awaitWaiting(1)
	giveUp()
	<-ended
	awaitWaiting(0)

	// A single statement stays behind once, however often it is repeated.
	pool, err := pgxpool.New(t.Context(), address)
	if err != nil {
		t.Fatal(err)
	}
	defer pool.Close()
	statements := pgsession.Statements(pool)
	for try := range 3 {
		ctx, cancel := timeout.Movable(t.Context(), time.Second, errors.New("timeout"), func(time.Duration) {})
		defer cancel()
		resume := timeout.Suspend(ctx)
		go func() { ended <- statements.QueryRow(ctx, "TABLE locked").Scan() }()
		awaitWaiting(min(try, 1) + 1)
		resume()
		<-ended
		awaitWaiting(1)
	}
}
