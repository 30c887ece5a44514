package migrations_test

import (
	"errors"
	"fmt"
	"os"
	osexec "os/exec"
	"path/filepath"
	"testing"

	"github.com/jackc/pgx/v5"

	"github.com/outbox/outbox/internal/lab/testrig/pgtest"
	"github.com/outbox/outbox/internal/pg/eventsdb"
	"github.com/outbox/outbox/internal/pg/schema"
	"github.com/outbox/outbox/migrations"
)

// restoreSession opens a session under the name of pg_restore, and leaves it after sql.
func restoreSession(t *testing.T, db *pgtest.DB, sql string) (pid uint32) {
	t.Helper()
	conn := db.Connect(t)
	_, err := conn.Exec(t.Context(), "SET application_name = pg_restore; "+sql)
	if err != nil {
		t.Fatal(err)
	}
	return conn.PgConn().PID()
}

// A transaction pooler keeps the session of a finished restore, with its name.
func TestFinishedRestoreBlocksNothing(t *testing.T) {
	t.Parallel()
	db := pgtest.Database(t)
	exec(t, db, "DELETE FROM events.outbox_meta") // Beside a restore, this stops the workers.
	restoreSession(t, db, "SELECT")
	pgtest.Eventually(t, func() error { return schema.CheckRestored(t.Context(), eventsdb.New(db.Pool)) })

	// A script migrates right after the restore.
	restoreSession(t, db, "SELECT")
	repair(t, db)
}

func TestRunningRestoreIsRefused(t *testing.T) {
	t.Parallel()
	for name, begin := range map[string]func(t *testing.T, db *pgtest.DB) (as *pgtest.DB, pid uint32){
		"idle in transaction": func(t *testing.T, db *pgtest.DB) (*pgtest.DB, uint32) {
			restoreSession(t, db, "SELECT")
			return db, restoreSession(t, db, "BEGIN")
		},
		"another role, whose state is hidden": func(t *testing.T, db *pgtest.DB) (*pgtest.DB, uint32) {
			_, worker := db.AsWorker(t)
			return worker, restoreSession(t, db, "SELECT")
		},
		"parallel, with an idle leader": func(t *testing.T, db *pgtest.DB) (*pgtest.DB, uint32) {
			return db, stallParallelRestore(t, db)
		},
	} {
		t.Run(name, func(t *testing.T) {
			t.Parallel()
			db := pgtest.Database(t)
			exec(t, db, "DELETE FROM events.outbox_meta")
			as, pid := begin(t, db)
			session := fmt.Sprint("session ", pid)
			assertOneLine(t, migrations.Up(t.Context(), config(t, as), nil), "let the restore finish", session)

			worker, err := pgx.Connect(t.Context(), as.URL)
			if err != nil {
				t.Fatal(err)
			}
			defer worker.Close(t.Context())
			err = schema.CheckRestored(t.Context(), eventsdb.New(worker))
			if !errors.Is(err, schema.ErrRestoring) {
				t.Fatalf("a worker may start: %v", err)
			}
			assertOneLine(t, err, session)
		})
	}
}

// stallParallelRestore starts pg_restore --jobs, and returns its session that waits for a lock.
func stallParallelRestore(t *testing.T, db *pgtest.DB) (pid uint32) {
	t.Helper()
	exec(t, db, "CREATE TABLE orders AS SELECT 1 AS id")
	dump := filepath.Join(t.TempDir(), "dump")
	db.Client(t, "pg_dump", "-Fc", "-t", "orders", "-f", dump)
	holder := db.Connect(t)
	_, err := holder.Exec(t.Context(), "BEGIN; LOCK orders")
	if err != nil {
		t.Fatal(err)
	}
	var folder string
	err = db.Pool.QueryRow(t.Context(), "SELECT setting FROM pg_config WHERE name = 'BINDIR'").Scan(&folder)
	if err != nil {
		t.Fatal(err)
	}
	restore := osexec.CommandContext(t.Context(), filepath.Join(folder, "pg_restore"), "--data-only", "--jobs=2", "--dbname", db.URL, dump)
	restore.Cancel = func() error { return restore.Process.Signal(os.Interrupt) } // It ends its jobs.
	err = restore.Start()
	if err != nil {
		t.Fatal(err)
	}
	t.Cleanup(func() { _ = restore.Wait() })
	pgtest.Eventually(t, func() error {
		return db.Pool.QueryRow(t.Context(), `SELECT pid FROM pg_stat_activity
			WHERE datname = current_database() AND application_name = 'pg_restore' AND wait_event_type = 'Lock'`).Scan(&pid)
	})
	return pid
}
