package db_test

import (
	"cmp"
	"fmt"
	"testing"

	"github.com/jackc/pgx/v5"

	"github.com/outbox/outbox/internal/lab/testrig/pgtest"
	"github.com/outbox/outbox/internal/pg/eventsdb"
	"github.com/outbox/outbox/internal/pg/pgnames"
)

func TestOwnerSession(t *testing.T) {
	t.Parallel()
	findOwner := func(db eventsdb.DBTX) (eventsdb.OwnerSessionsRow, error) {
		found, err := eventsdb.New(db).OwnerSessions(t.Context(), eventsdb.OwnerSessionsParams{
			ApplicationPrefix: pgnames.OwnerApplication,
			LockKey:           int64(pgnames.OwnerLock),
			PartitionKey:      int64(pgnames.PartitionLock),
			KeeperKey:         int64(pgnames.LeaderLock),
		})
		if err != nil || len(found) != 1 {
			return eventsdb.OwnerSessionsRow{}, cmp.Or(err, fmt.Errorf("%d sessions", len(found)))
		}
		return found[0], nil
	}
	// owner opens a session with the given application_name, and takes the ownership lock on it.
	owner := func(t *testing.T, db *pgtest.DB, application string) *pgx.Conn {
		t.Helper()
		conn := db.Connect(t)
		exec(t, conn, "SET application_name = '"+application+"'")
		if got := must(eventsdb.New(conn).TryOwn(t.Context(), pgnames.OwnerLock))(t); !got.Owned {
			t.Fatal("not owned")
		}
		return conn
	}

	t.Run("there is none while nobody owns the outbox", func(t *testing.T) {
		t.Parallel()
		if got, err := findOwner(pgtest.Database(t).Pool); err == nil || err.Error() != "0 sessions" {
			t.Errorf("%+v, error %v", got, err)
		}
	})

	t.Run("a worker is recognised by the prefix of its application name", func(t *testing.T) {
		t.Parallel()
		db := pgtest.Database(t)
		conn := owner(t, db, "outbox/owner billing")
		if got := must(findOwner(db.Pool))(t); got.Pid != int32(conn.PgConn().PID()) || !got.Worker || !got.Ours || got.Application != "outbox/owner billing" {
			t.Errorf("%+v", got)
		}
	})

	t.Run("another role sees the session, but may not terminate it", func(t *testing.T) {
		t.Parallel()
		db := pgtest.Database(t)
		conn := owner(t, db, pgnames.OwnerApplication)
		role := "stranger_" + db.Name
		exec(t, db.Pool, "CREATE ROLE "+role, "GRANT USAGE ON SCHEMA events TO "+role)
		defer exec(t, db.Pool, "DROP OWNED BY "+role, "DROP ROLE "+role)
		stranger := db.Connect(t)
		exec(t, stranger, "SET ROLE "+role)
		got, err := findOwner(stranger)
		if err != nil || got.Pid != int32(conn.PgConn().PID()) || got.UserName == "" || !got.Worker || got.Ours {
			t.Errorf("%+v, error %v", got, err)
		}
		exec(t, stranger, "RESET ROLE")
	})

	t.Run("another application that holds the lock is not a worker", func(t *testing.T) {
		t.Parallel()
		db := pgtest.Database(t)
		conn := owner(t, db, "app")
		if got := must(findOwner(db.Pool))(t); got.Pid != int32(conn.PgConn().PID()) || got.Worker || got.Ours || got.Application != "app" {
			t.Errorf("%+v", got)
		}
	})

	t.Run("it is idle between two statements, and in a transaction", func(t *testing.T) {
		t.Parallel()
		db := pgtest.Database(t)
		conn := owner(t, db, pgnames.OwnerApplication)
		for _, statement := range []string{"SELECT", "BEGIN"} {
			exec(t, conn, statement)
			if got := must(findOwner(db.Pool))(t); got.IdleS <= 0 {
				t.Errorf("after %s: %+v", statement, got)
			}
		}
	})

	t.Run("it is not idle during a statement, however long", func(t *testing.T) {
		t.Parallel()
		db := pgtest.Database(t)
		conn := owner(t, db, pgnames.OwnerApplication)
		done := make(chan struct{})
		go func() {
			defer close(done)
			_, _ = conn.Exec(t.Context(), "SELECT pg_sleep(60)") // cancelled below
		}()
		working := "SELECT EXISTS (SELECT FROM pg_stat_activity WHERE pid = $1 AND wait_event = 'PgSleep')"
		eventually(t, "the session works", func() bool { return value[bool](t, db.Pool, working, conn.PgConn().PID()) })
		if got := must(findOwner(db.Pool))(t); got.IdleS != 0 {
			t.Errorf("%+v", got)
		}
		exec(t, db.Pool, "SELECT pg_cancel_backend(pid) FROM pg_stat_activity WHERE wait_event = 'PgSleep' AND datname = current_database()")
		<-done
	})
}
