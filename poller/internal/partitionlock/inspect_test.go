package partitionlock

import (
	"fmt"
	"strings"
	"testing"
	"time"

	"github.com/jackc/pgx/v5"
	"github.com/rs/zerolog"

	"github.com/outbox/outbox/db/eventsdb"
	"github.com/outbox/outbox/internal/pg/pgnames"
	"github.com/outbox/outbox/internal/testrig/expect"
	"github.com/outbox/outbox/internal/testrig/pgtest"
	"github.com/outbox/outbox/poller/internal/session"
)

func TestFaultOf(t *testing.T) {
	t.Parallel()
	// Idle times in seconds, at and below StalledAfter.
	const (
		long  = 30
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
				t.Errorf("fault = %q, want %q", got, tt.want)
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
	got, err := eventsdb.New(conn).TryOwn(t.Context(), pgnames.OwnerLock)
	expect.NoError(t, err)
	expect.MustEqual(t, "the new session has the lock", got.Owned, true)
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
	second := holdLock(t, db, "psql")
	inspect(2)
	release(second)
	inspect(2)
	_, err := eventsdb.New(second).TryOwn(t.Context(), pgnames.OwnerLock)
	expect.NoError(t, err)
	inspect(3) // The lock was free in between, so this is a new problem.
}

func TestInspection(t *testing.T) {
	t.Parallel()
	db := pgtest.Database(t)

	simulate(t, db, "a replica terminates a frozen one", func(t *testing.T, g *group) {
		frozen := g.member()
		healthy := g.member()
		g.replace("clock_timestamp()", "timestamptz", "replaced() + interval '31s'")
		expect.NoError(t, healthy.TerminateStalled(t.Context()))
		healthy.worker.expectLog("of the healthy replica", "info owner, warn owner_stalled_terminated")
		expect.MustEqual(t, "the frozen replica's session works", frozen.sess.Heartbeat(t.Context()) == nil, false)
	})

	simulate(t, db, "a standby warns once if the owner delivers elsewhere", func(_ *testing.T, g *group) {
		owner := g.worker(single)
		owner.Destination = "https://example.com/secret"
		owner.expectToOwn(oneAttempt, "the lock is free")
		for destination, want := range map[string]string{
			owner.Destination: "info standby",
			"stdout":          "info standby, warn owner_delivers_elsewhere",
		} {
			w := g.worker(single)
			w.Destination = destination
			w.expectToStandBy(InspectInterval+time.Second, "the lock is taken")
			w.expectLog("of a standby for "+destination, want)
		}
	})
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
	expect.NoError(t, err)
	expect.MustEqual(t, "holders", len(holders), 1)
	expect.MustEqual(t, "the holder is ours", holders[0].Ours, true)
	expect.MustEqual(t, "the holder's idle time is visible", holders[0].IdleS > 0, true)
	ended, err := session.AsLogin(t.Context(), other, (*eventsdb.Queries).TerminateSession, holders[0].Pid)
	expect.NoError(t, err)
	expect.MustEqual(t, "the holder was terminated", ended, true)
}
