package pgsession_test

import (
	"testing"

	"github.com/jackc/pgx/v5"

	"github.com/outbox/outbox/internal/pg/pgsession"
	"github.com/outbox/outbox/internal/testrig/pgtest"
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
