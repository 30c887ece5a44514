package partitionlock

import (
	"fmt"
	"strings"
	"testing"
	"time"

	"github.com/jackc/pgx/v5"
	"github.com/rs/zerolog"

	"github.com/outbox/outbox/internal/lab/testrig/expect"
	"github.com/outbox/outbox/internal/lab/testrig/pgtest"
	"github.com/outbox/outbox/internal/pg/eventsdb"
	"github.com/outbox/outbox/internal/pg/pgnames"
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
		{"a worker of another role", eventsdb.OwnerSessionsRow{Worker: true, IdleS: short}, "takeover_not_permitted"},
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

// A worker warns, before anything freezes, exactly if the server would not let it take over.
func TestTakeoverAcrossLogins(t *testing.T) {
	t.Parallel()
	for _, logins := range pgtest.AllLogins() {
		t.Run(logins.Name, func(t *testing.T) {
			t.Parallel()
			db := pgtest.Database(t)
			// The setting test.ahead moves a session's clock, so that the others look frozen to it.
			db.Exec(t, `ALTER FUNCTION clock_timestamp() RENAME TO replaced;
				CREATE FUNCTION pg_catalog.clock_timestamp() RETURNS timestamptz LANGUAGE sql
				AS $$ SELECT replaced() + COALESCE(current_setting('test.ahead', true), '0')::interval $$`)
			a, b := db.AsReplicas(t, logins)
			checkTakeover(t, a, b, logins.A)
			checkTakeover(t, b, a, logins.B)
		})
	}
}

// checkTakeover lets a standby inspect an owner, first while it is healthy and then while it is
// frozen. It leaves the lock free.
func checkTakeover(t *testing.T, standby, owner *pgtest.DB, access pgtest.Access) {
	t.Helper()
	w := (&group{t: t}).worker(single)
	w.keys = pgnames.KeysOf(0)
	conn := standby.Connect(t)
	holder := holdLock(t, owner, pgnames.OwnerApplication)
	inspect := func(when, want string) {
		t.Helper()
		expect.NoError(t, w.inspect(t.Context(), conn))
		w.expectLog(when, want)
	}

	before := "warn takeover_not_permitted"
	after := ""
	switch {
	case access.TakesOver():
		before = ""
		after = "warn owner_stalled_terminated"
	case access.Sees:
		after = "warn owner_stalled_and_not_ours"
	}
	inspect("beside a healthy owner", before)
	inspect("at the next inspection", "")
	_, err := conn.Exec(t.Context(), "SET test.ahead = '31s'")
	expect.NoError(t, err)
	inspect("beside a frozen owner", after)

	if !access.TakesOver() {
		expect.NoError(t, holder.Ping(t.Context()))
		pid := int32(holder.PgConn().PID())
		_, err = session.AsLogin(t.Context(), conn, (*eventsdb.Queries).TerminateSession, pid)
		expect.Equal(t, "the server permits the termination", err == nil, access.Terminates)
		session.Close(t.Context(), holder)
	}
	pgtest.Eventually(t, func() error {
		holders, err := w.lockHolders(t.Context(), conn)
		if len(holders) > 0 {
			return fmt.Errorf("the lock is held by %+v", holders)
		}
		return err
	})
}

// The server itself ends the transaction in which a frozen pooled owner holds the lock.
func TestPooledOwnerNeedsNoGrants(t *testing.T) {
	t.Parallel()
	owner, standby := pgtest.Database(t).AsReplicas(t, pgtest.Logins{})
	holdLock(t, owner, pgnames.PooledApplication("stdout"))
	w := (&group{t: t}).worker(pooled)
	w.keys = pgnames.KeysOf(0)
	w.Destination = "stdout"
	expect.NoError(t, w.inspect(t.Context(), standby.Connect(t)))
	w.expectLog("beside a pooled owner of another role", "")
}
