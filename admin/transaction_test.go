package admin_test

import (
	"context"
	"errors"
	"slices"
	"testing"

	"github.com/jackc/pgx/v5"

	"github.com/outbox/outbox/admin"
	"github.com/outbox/outbox/internal/lab/testrig/fixture"
	"github.com/outbox/outbox/internal/lab/testrig/pgtest"
	"github.com/outbox/outbox/internal/pg/pgnames"
)

// The idle timeout lets the server terminate the transaction of a frozen process. It must be lifted
// while a callback runs, and be back in force for the DELETE.
func TestOnlyCallbacksMayIdle(t *testing.T) {
	t.Parallel()
	db := pgtest.Database(t)
	db.Exec(t, `CREATE TABLE limits (value text);
		CREATE FUNCTION note_limit() RETURNS trigger LANGUAGE plpgsql AS $$BEGIN
			INSERT INTO public.limits VALUES (current_setting('idle_in_transaction_session_timeout')); RETURN NULL; END$$;
		CREATE TRIGGER note_limit AFTER DELETE ON events.outbox FOR EACH ROW EXECUTE FUNCTION note_limit()`)

	note := func(ctx context.Context, tx pgx.Tx, _ []int64) error {
		_, err := tx.Exec(ctx, "INSERT INTO limits VALUES (current_setting('idle_in_transaction_session_timeout'))")
		return err
	}
	allow := func(ctx context.Context, tx pgx.Tx, ids []int64) ([]int64, error) { return ids, note(ctx, tx, ids) }
	check := func(name string, want ...string) {
		t.Helper()
		got := fixture.QueryValue[[]string](t, db, "WITH gone AS (DELETE FROM limits RETURNING value) SELECT array_agg(value) FROM gone")
		if !slices.Equal(got, want) {
			t.Errorf("%s had the limits %q, want %q", name, got, want)
		}
	}
	must := func(_ any, err error) {
		t.Helper()
		if err != nil {
			t.Fatal(err)
		}
	}
	options := admin.ArchiveOptions{Allow: allow, Copy: note}

	fixture.AddEvent(t, db, 1, fixture.IsOld)
	must(admin.Archive(t.Context(), db.Pool, options))
	check("Archive", "0", "0", "8s")

	must(admin.Discard(t.Context(), db.Pool, []admin.Part{{Event: fixture.AddEvent(t, db, 1, fixture.IsDead)}}, note, admin.Order{}))
	check("Discard", "0", "8s")

	fixture.AddEvent(t, db, 1, fixture.IsOld)
	err := pgx.BeginFunc(t.Context(), db.Pool, func(tx pgx.Tx) error {
		must(tx.Exec(t.Context(), "SET LOCAL idle_in_transaction_session_timeout = '1h'"))
		_, err := admin.Archive(t.Context(), tx, options)
		return err
	})
	if err != nil {
		t.Fatal(err)
	}
	check("a transaction of the caller", "1h", "1h", "1h")
}

// Archive splits a long pause between two batches over several transactions, so that the pause does
// not delay pg_repack or a pooler.
func TestArchivePausesInShortTransactions(t *testing.T) {
	t.Parallel()
	db := pgtest.Database(t)
	stop := startPausedArchive(t, db)
	// A sleeping transaction holds the archive lock, but has no snapshot and has written nothing.
	const pausing = `SELECT l.virtualtransaction FROM pg_locks l JOIN pg_stat_activity a USING (pid)
		WHERE l.locktype = 'advisory' AND l.classid::bigint = $1 AND a.datname = current_database()
		  AND a.backend_xmin IS NULL AND a.backend_xid IS NULL AND l.virtualtransaction <> $2`
	var transaction string
	for range 2 {
		pgtest.Eventually(t, func() error {
			return db.Pool.QueryRow(t.Context(), pausing, int64(pgnames.ArchiveLock), transaction).Scan(&transaction)
		})
	}
	n, err := stop()
	if n.Events != 1 || !errors.Is(err, context.Canceled) {
		t.Errorf("archived %v (%v), want the first batch", n, err)
	}
}
