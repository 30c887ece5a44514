package migrations_test

import (
	"context"
	"fmt"
	"testing"
	"time"

	"github.com/jackc/pgx/v5"

	"github.com/outbox/outbox/internal/lab/testrig/pgtest"
	"github.com/outbox/outbox/internal/lab/testrig/tier"
	"github.com/outbox/outbox/internal/pg/pgnames"
	"github.com/outbox/outbox/migrations"
)

// waiting is true while a migration waits for a lock, unless its virtual transaction id is $1.
const waiting = `SELECT EXISTS (
	SELECT FROM pg_locks l JOIN pg_stat_activity a USING (pid)
	WHERE a.datname = current_database() AND a.application_name = 'outbox/migrate' AND NOT l.granted AND l.virtualtransaction <> $1)`

func TestUpOnALockedTable(t *testing.T) {
	tier.In(t, tier.Slow)
	t.Parallel()

	// publish leaves a transaction open that has inserted an event.
	publish := func(t *testing.T, db *pgtest.DB) (commit func()) {
		tx, err := db.Pool.Begin(t.Context())
		if err != nil {
			t.Fatal(err)
		}
		t.Cleanup(func() { _ = tx.Rollback(context.Background()) })
		if _, err := tx.Exec(t.Context(), insert); err != nil {
			t.Fatal(err)
		}
		return func() {
			if err := tx.Commit(t.Context()); err != nil {
				t.Fatal(err)
			}
		}
	}

	t.Run("lets publishers pass and tries again", func(t *testing.T) {
		t.Parallel()
		db := specified(t)
		commit := publish(t, db)
		result := upInBackground(t.Context(), t, db)
		eventually(t, db, waiting, "")
		first := query[string](t, db, `SELECT virtualtransaction FROM pg_locks l JOIN pg_stat_activity a USING (pid)
			WHERE a.datname = current_database() AND a.application_name = 'outbox/migrate' AND NOT l.granted`)
		eventually(t, db, waiting, first)
		commit()
		if err := <-result; err != nil {
			t.Fatal(err)
		}
		if n := query[int](t, db, "SELECT count(*) FROM events.outbox"); n != 1 {
			t.Errorf("%d events, want 1", n)
		}
	})

	t.Run("gives up with a clear line, and goes on from there the next time", func(t *testing.T) {
		t.Parallel()
		db := specified(t)
		commit := publish(t, db)
		err := migrations.UpOnce(t.Context(), config(t, db))
		assertOneLine(t, err, "events.outbox stayed locked by other sessions", "migrate again when long transactions have ended")
		if sqlState(err) != "55P03" {
			t.Errorf("SQLSTATE %q, want 55P03", sqlState(err))
		}
		if version := query[int](t, db, "SELECT events.outbox_schema_version()"); version != 2 {
			t.Errorf("version %d, want 2: the first that needs the lock is 00003_invariants.sql", version)
		}
		commit()
		up(t, db)
	})

	t.Run("does not wait where the table need not be changed", func(t *testing.T) {
		t.Parallel()
		db := specified(t)
		up(t, db)
		publish(t, db)
		up(t, db)
	})
}

func TestUpAfterAnIndexWasCutOff(t *testing.T) {
	t.Parallel()
	db := specified(t)
	const valid = "SELECT bool_and(indisvalid) FROM pg_index WHERE indrelid = 'events.outbox'::regclass"

	// An index that is built concurrently waits for every older snapshot before it becomes valid.
	old, err := db.Pool.Begin(t.Context())
	if err != nil {
		t.Fatal(err)
	}
	defer func() { _ = old.Rollback(context.Background()) }()
	if _, err := old.Exec(t.Context(), "SET TRANSACTION ISOLATION LEVEL REPEATABLE READ; SELECT 1"); err != nil {
		t.Fatal(err)
	}
	ctx, cancel := context.WithCancel(t.Context())
	defer cancel()
	result := make(chan error, 1)
	go func() { result <- migrations.Up(ctx, config(t, db), nil) }()
	eventually(t, db, "SELECT EXISTS (SELECT FROM pg_index WHERE indrelid = 'events.outbox'::regclass AND NOT indisvalid)")
	eventually(t, db, waiting, "")
	cancel()
	if err := <-result; err == nil {
		t.Fatal("Up succeeded although it was cut off")
	}
	if query[bool](t, db, valid) {
		t.Fatal("no index is invalid: the test did not cut anything off")
	}

	if err := old.Rollback(t.Context()); err != nil {
		t.Fatal(err)
	}
	up(t, db)
	if !query[bool](t, db, valid) {
		t.Error("an index is still invalid")
	}
	if version := query[int](t, db, "SELECT events.outbox_schema_version()"); version != migrations.Latest {
		t.Errorf("version %d, want %d", version, migrations.Latest)
	}
}

// lockAsOlderRelease takes the migration lock as a session lock.
func lockAsOlderRelease(t *testing.T, db *pgtest.DB) *pgx.Conn {
	t.Helper()
	conn := db.Connect(t)
	if _, err := conn.Exec(t.Context(), "SET application_name = 'deploy'"); err != nil {
		t.Fatal(err)
	}
	if _, err := conn.Exec(t.Context(), "SELECT pg_advisory_lock($1)", pgnames.MigrationLock); err != nil {
		t.Fatal(err)
	}
	return conn
}

func TestUpWaitsItsTurn(t *testing.T) {
	t.Parallel()
	db := pgtest.EmptyDatabase(t)
	other := lockAsOlderRelease(t, db)
	holder := fmt.Sprintf("session %d (user ", other.PgConn().PID())
	before := catalog(t, db)
	ctx, warnings := collectWarnings(t)
	ctx, cancel := context.WithCancel(ctx)
	defer cancel()
	result := upInBackground(ctx, t, db)
	select {
	case warning := <-warnings:
		assertSays(t, warning, "waiting for another process that migrates", holder, "application deploy")
	case <-time.After(waitTimeout):
		t.Fatal("Up does not say whom it waits for")
	}
	cancel()
	assertOneLine(t, <-result, "wait for another process that migrates", holder)
	assertCatalog(t, before, catalog(t, db))

	if err := other.Close(t.Context()); err != nil { // as if that process had been killed
		t.Fatal(err)
	}
	up(t, db)
}

func TestCurrentSchemaNeedsNoLock(t *testing.T) {
	t.Parallel()
	db := pgtest.Database(t)
	lockAsOlderRelease(t, db)
	ctx, cancel := context.WithTimeout(t.Context(), waitTimeout)
	defer cancel()
	if err := migrations.Apply(ctx, db.URL); err != nil {
		t.Fatal(err)
	}
}

func TestUpHasItsLockWhileItWorks(t *testing.T) {
	t.Parallel()
	db := pgtest.EmptyDatabase(t)
	endSnapshot := oldSnapshot(t, db)
	result := upInBackground(t.Context(), t, db)
	eventually(t, db, waiting, "")
	if query[bool](t, db, "SELECT pg_try_advisory_lock($1)", pgnames.MigrationLock) {
		t.Fatal("an older release can migrate at the same time")
	}

	exec(t, db, `SELECT pg_terminate_backend(l.pid) FROM pg_locks l JOIN pg_database d ON d.oid = l.database
		WHERE l.locktype = 'advisory' AND d.datname = current_database()`)
	select {
	case err := <-result:
		assertOneLine(t, err, "the migration lock was lost", "migrate again")
	case <-time.After(waitTimeout):
		t.Fatal("Up goes on without its lock")
	}
	endSnapshot()
	up(t, db)
}

// pg_repack waits for every transaction that was open when it began.
func TestUpRenewsTheTransactionOfItsLock(t *testing.T) {
	t.Parallel()
	db := pgtest.EmptyDatabase(t)
	endSnapshot := oldSnapshot(t, db)
	result := upInBackground(t.Context(), t, db)
	eventually(t, db, waiting, "")
	const holder = `FROM pg_locks l JOIN pg_stat_activity a USING (pid)
		WHERE l.locktype = 'advisory' AND l.granted AND a.datname = current_database()`
	first := query[string](t, db, "SELECT l.virtualtransaction "+holder)
	rival := db.Connect(t)
	rivalEnded := make(chan error, 1)
	go func() {
		_, err := rival.Exec(t.Context(), "SELECT pg_advisory_xact_lock($1)", pgnames.MigrationLock)
		rivalEnded <- err
	}()
	const rivalWaits = "SELECT cardinality(pg_blocking_pids($1)) > 0"
	eventually(t, db, rivalWaits, rival.PgConn().PID())
	for range 2 {
		eventually(t, db, "SELECT EXISTS (SELECT "+holder+" AND l.virtualtransaction <> $1)", first)
		first = query[string](t, db, "SELECT l.virtualtransaction "+holder)
	}
	if !query[bool](t, db, rivalWaits, rival.PgConn().PID()) {
		t.Error("the lock was free during a renewal")
	}
	// Cancel the rival, because the index build would wait for it.
	exec(t, db, fmt.Sprintf("SELECT pg_cancel_backend(%d)", rival.PgConn().PID()))
	<-rivalEnded
	endSnapshot()
	if err := <-result; err != nil {
		t.Fatal(err)
	}
}
