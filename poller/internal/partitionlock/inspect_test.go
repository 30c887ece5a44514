package partitionlock

import (
	"fmt"
	"strings"
	"testing"

	"github.com/jackc/pgx/v5"
	"github.com/rs/zerolog"

	"github.com/outbox/outbox/db/eventsdb"
	"github.com/outbox/outbox/internal/pg/pgnames"
	"github.com/outbox/outbox/internal/testrig/pgtest"
	"github.com/outbox/outbox/poller/internal/session"
)

func TestFaultOf(t *testing.T) {
	t.Parallel()
	// Idle times in seconds, on either side of StalledAfter.
	const (
		long  = 31
		short = 29
	)
	for _, tt := range []struct {
		name   string
		holder eventsdb.OwnerSessionsRow
		want   string
	}{
		{"a healthy worker", eventsdb.OwnerSessionsRow{Worker: true, Ours: true, IdleS: short}, ""},
		{"a worker of another role", eventsdb.OwnerSessionsRow{Worker: true, IdleS: short}, ""},
		{"a worker whose process is stopped", eventsdb.OwnerSessionsRow{Worker: true, Ours: true, IdleS: long}, "owner_stalled_terminated"},
		{"a stopped worker of another role", eventsdb.OwnerSessionsRow{Worker: true, IdleS: long}, "owner_stalled_and_not_ours"},
		{"no worker", eventsdb.OwnerSessionsRow{}, "lock_holder_is_not_a_worker"},
		{"no worker, and idle", eventsdb.OwnerSessionsRow{IdleS: long}, "lock_holder_is_not_a_worker"},
	} {
		t.Run(tt.name, func(t *testing.T) {
			t.Parallel()
			if got := faultOf(&tt.holder).name; got != tt.want {
				t.Errorf("%q, want %q", got, tt.want)
			}
		})
	}
}

// holdLock takes the group's lock in a new session with the given application_name.
func holdLock(t *testing.T, db *pgtest.DB, application string) *pgx.Conn {
	t.Helper()
	conn := db.Connect(t)
	if _, err := conn.Exec(t.Context(), "SET application_name = '"+application+"'"); err != nil {
		t.Fatal(err)
	}
	if got, err := eventsdb.New(conn).TryOwn(t.Context(), pgnames.OwnerLock); err != nil || !got.Owned {
		t.Fatalf("owned: %+v, error %v", got, err)
	}
	return conn
}

func TestWarnsOnceOfEachSession(t *testing.T) {
	t.Parallel()
	db := pgtest.Database(t)
	var log strings.Builder
	elector := &Elector{keys: pgnames.KeysOf(0), Config: Config{Log: zerolog.New(&log)}}
	inspect := func(warnings int) {
		t.Helper()
		if err := elector.inspect(t.Context(), db.Connect(t)); err != nil {
			t.Fatal(err)
		}
		if n := strings.Count(log.String(), "\n"); n != warnings {
			t.Fatalf("%d warnings, want %d:\n%s", n, warnings, &log)
		}
	}
	inspect(0)
	release := func(conn *pgx.Conn) {
		t.Helper()
		if err := eventsdb.New(conn).ReleaseAll(t.Context()); err != nil {
			t.Fatal(err)
		}
	}
	first := holdLock(t, db, "psql")
	inspect(1)
	inspect(1)
	release(first)
	worker := holdLock(t, db, "outbox/owner")
	inspect(1)
	release(worker)
	holdLock(t, db, "psql")
	inspect(2)
}

// After SET ROLE, PostgreSQL hides the login role's other sessions and forbids terminating them.
// Workers must still be able to see and terminate each other's sessions.
func TestWorkersSeeEachOtherAfterSetRole(t *testing.T) {
	t.Parallel()
	team, db := pgtest.Database(t).AsWorker(t)
	login, db := db.AsRole(t)
	db.Exec(t, fmt.Sprintf("GRANT %s TO %s; ALTER ROLE %[2]s SET role = '%[1]s'", team, login))
	holdLock(t, db, "outbox/owner")
	other := db.Connect(t)
	holders, err := (&Elector{keys: pgnames.KeysOf(0)}).lockHolders(t.Context(), other)
	if err != nil || len(holders) != 1 || !holders[0].Ours || holders[0].IdleS <= 0 {
		t.Fatalf("%+v, %v, want an idle owner of ours", holders, err)
	}
	if ended, err := session.AsLogin(t.Context(), other, (*eventsdb.Queries).TerminateSession, holders[0].Pid); err != nil || !ended {
		t.Errorf("ended: %t, %v", ended, err)
	}
}
