package migrations_test

import (
	"context"
	"errors"
	"sync"
	"testing"

	"github.com/jackc/pgx/v5/pgconn"

	"github.com/outbox/outbox/internal/lab/testrig/pgtest"
	"github.com/outbox/outbox/internal/lab/testrig/tier"
	"github.com/outbox/outbox/migrations"
)

const (
	advisoryLocks = `SELECT count(*) FROM pg_locks l JOIN pg_database d ON d.oid = l.database
		WHERE l.locktype = 'advisory' AND d.datname = current_database()`
	// sessionState lists the prepared statements and settings left behind in a pooler's session.
	sessionState = `SELECT concat_ws(' ', (SELECT string_agg(name, ' ') FROM pg_prepared_statements),
		(SELECT string_agg(name, ' ') FROM pg_settings
		 WHERE source = 'session' AND name NOT IN ('application_name', 'client_encoding', 'DateStyle')))`
)

// transactionPooler starts a PgBouncer whose sessions take turns, as they do under traffic.
func transactionPooler(t *testing.T, db *pgtest.DB, settings ...string) *pgtest.PgBouncer {
	t.Helper()
	return db.PgBouncer(t, append(settings, "pool_mode = transaction", "server_round_robin = 1")...)
}

// inEachSession occupies count sessions of a pooler at once, and returns a query's value in each.
func inEachSession(t *testing.T, pooler *pgtest.PgBouncer, count int, query string) []string {
	t.Helper()
	var values []string
	for range count {
		conn, err := pgconn.Connect(t.Context(), pooler.URL)
		if err != nil {
			t.Fatal(err)
		}
		defer conn.Close(t.Context())
		results, err := conn.Exec(t.Context(), "BEGIN; "+query).ReadAll()
		if err != nil {
			t.Fatal(err)
		}
		// Without the COMMIT, the pooler would close the session.
		defer func() { _ = conn.Exec(t.Context(), "COMMIT").Close() }()
		values = append(values, string(results[1].Rows[0][0]))
	}
	return values
}

// oldSnapshot opens a transaction that CREATE INDEX CONCURRENTLY waits for.
func oldSnapshot(t *testing.T, db *pgtest.DB) (end func()) {
	t.Helper()
	conn := db.Connect(t)
	const begin = "BEGIN ISOLATION LEVEL REPEATABLE READ; SET LOCAL idle_in_transaction_session_timeout = 0; SELECT 1"
	if _, err := conn.Exec(t.Context(), begin); err != nil {
		t.Fatal(err)
	}
	return func() {
		if _, err := conn.Exec(t.Context(), "ROLLBACK"); err != nil {
			t.Fatal(err)
		}
	}
}

// upInBackground starts Up, and returns the channel of its result.
func upInBackground(ctx context.Context, t *testing.T, db *pgtest.DB) <-chan error {
	t.Helper()
	own := config(t, db)
	result := make(chan error, 1)
	go func() { result <- migrations.Up(ctx, own, nil) }()
	return result
}

func TestMigrationThroughAPooler(t *testing.T) {
	tier.In(t, tier.Slow)
	t.Parallel()

	for name, suffix := range map[string]string{"the plain address": "", "Prisma's address": "&pgbouncer=true"} {
		t.Run("works with "+name+", and leaves nothing in the sessions", func(t *testing.T) {
			t.Parallel()
			db := pgtest.EmptyDatabase(t)
			pooler := transactionPooler(t, db, "default_pool_size = 3")
			inEachSession(t, pooler, 3, "SELECT 1")
			if err := migrations.Apply(t.Context(), pooler.URL+suffix); err != nil {
				t.Fatal(err)
			}
			if locks := query[int](t, db, advisoryLocks); locks > 0 {
				t.Fatalf("%d locks are left", locks)
			}

			pooled := db.At(pooler.URL)
			exec(t, db, "DROP INDEX events.outbox_dead_idx; DROP TRIGGER outbox_notify ON events.outbox")
			if repair(t, pooled) == "" {
				t.Error("nothing was repaired")
			}
			_, status := migrations.Status(t.Context(), config(t, pooled))
			notify := migrations.SetNotify(t.Context(), config(t, pooled), migrations.NotifyAlways)
			downAll := migrations.DownAll(t.Context(), config(t, pooled))
			if err := errors.Join(status, notify, downAll); err != nil {
				t.Fatal(err)
			}
			if locks := query[int](t, db, advisoryLocks); locks > 0 {
				t.Errorf("%d locks are left", locks)
			}
			for _, left := range inEachSession(t, pooler, 3, sessionState) {
				if left != "" {
					t.Errorf("a session is left with %s", left)
				}
			}
		})
	}

	t.Run("works for several processes that share two sessions", func(t *testing.T) {
		t.Parallel()
		db := pgtest.EmptyDatabase(t)
		pooler := transactionPooler(t, db, "default_pool_size = 2")
		ctx, _ := collectWarnings(t)
		errs := make([]error, 3)
		var processes sync.WaitGroup
		for i := range errs {
			processes.Go(func() { errs[i] = migrations.Apply(ctx, pooler.URL) })
		}
		processes.Wait()
		if err := errors.Join(errs...); err != nil {
			t.Fatal(err)
		}
		if recorded := query[int](t, db, "SELECT count(*) FROM "+migrations.Table); recorded != migrations.Latest+1 {
			t.Errorf("goose has %d rows, want %d", recorded, migrations.Latest+1)
		}
	})

	t.Run("says that one session is too few, unless there is nothing to do", func(t *testing.T) {
		t.Parallel()
		db := pgtest.EmptyDatabase(t)
		pooler := transactionPooler(t, db, "default_pool_size = 1")
		assertOneLine(t, migrations.Apply(t.Context(), pooler.URL), "no second session", "enlarge the pooler's pool")
		if locks := query[int](t, db, advisoryLocks); locks > 0 {
			t.Errorf("%d locks are left", locks)
		}
		up(t, db)
		if err := migrations.Apply(t.Context(), pooler.URL); err != nil {
			t.Error(err)
		}
	})

	t.Run("keeps its lock beyond the idle timeouts of the server and the pooler", func(t *testing.T) {
		t.Parallel()
		db := pgtest.EmptyDatabase(t)
		db.SetDefaults(t, "idle_in_transaction_session_timeout = '100ms'")
		pooler := transactionPooler(t, db, "idle_transaction_timeout = 3")
		endSnapshot := oldSnapshot(t, db)
		result := upInBackground(t.Context(), t, db.At(pooler.URL))
		eventually(t, db, `SELECT EXISTS (SELECT FROM pg_locks l JOIN pg_stat_activity a USING (pid)
			WHERE l.locktype = 'advisory' AND a.datname = current_database() AND a.backend_start < now() - interval '4s')`)
		endSnapshot()
		if err := <-result; err != nil {
			t.Fatal(err)
		}
	})

	t.Run("leaves no lock in the session if a renewal fails halfway", func(t *testing.T) {
		t.Parallel()
		db := pgtest.EmptyDatabase(t)
		role, as := db.AsRole(t)
		exec(t, db, "GRANT CREATE ON DATABASE "+query[string](t, db, "SELECT current_database()")+" TO "+role)
		exec(t, db, "REVOKE EXECUTE ON FUNCTION pg_advisory_xact_lock(bigint) FROM PUBLIC")
		oldSnapshot(t, db)
		assertOneLine(t, migrations.Apply(t.Context(), transactionPooler(t, as).URL), "the migration lock was lost")
		if locks := query[int](t, db, advisoryLocks); locks > 0 {
			t.Errorf("%d locks are left", locks)
		}
	})

	t.Run("names the statement_timeout that has ended an index build", func(t *testing.T) {
		t.Parallel()
		db := pgtest.EmptyDatabase(t)
		oldSnapshot(t, db)
		db.SetDefaults(t, "statement_timeout = '2s'")
		pooler := transactionPooler(t, db)
		assertOneLine(t, migrations.Apply(t.Context(), pooler.URL), "the role's statement_timeout", "use the direct address")
	})
}
