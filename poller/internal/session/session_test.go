package session

import (
	"context"
	"errors"
	"testing"
	"testing/synctest"
	"time"

	"github.com/outbox/outbox/internal/lab/testrig/expect"
	"github.com/outbox/outbox/internal/lab/testrig/pgtest"
)

func TestStatements(t *testing.T) {
	t.Parallel()
	db := pgtest.EmptyDatabase(t)

	simulate(t, db, "handlers may start for one lease after the last success", func(t *testing.T, o *owner) {
		o.watch()
		pass(Lease - 1)
		expect.MustEqual(t, "Alive just before the lease ends", o.Alive(), true)
		pass(1)
		expect.MustEqual(t, "Alive when the lease ends", o.Alive(), false)
		expect.Error(t, o.run("SELECT 1/0"), "fetch: ")
		expect.MustEqual(t, "Alive after a failed statement", o.Alive(), false)
		expect.NoError(t, o.Heartbeat(t.Context()))
		expect.MustEqual(t, "Alive after a heartbeat", o.Alive(), true)
	})

	simulate(t, db, "Query returns the result or the error", func(t *testing.T, o *owner) {
		o.watch()
		var state string
		o.faults.FailEach(t, func() (err error) {
			state, err = Query(t.Context(), o.Session, "inspect", o.Queries.SessionState, o.PID)
			return err
		})
		expect.MustEqual(t, "the session's own state", state, "active")
	})

	simulate(t, db, "only an SQL error that leaves the session intact is a rejection", func(t *testing.T, o *owner) {
		o.watch()
		expect.MustEqual(t, "Rejected(a division by zero)", o.Rejected(o.run("SELECT 1/0")), true)
		expect.MustEqual(t, "Rejected(an error of the client)", o.Rejected(errors.New("timeout")), false)
		expect.MustEqual(t, "Rejected(a lost prepared statement)", o.Rejected(o.run("EXECUTE missing")), false)
		err := o.run("SELECT pg_terminate_backend(pg_backend_pid()), pg_sleep(60)")
		expect.MustEqual(t, "Rejected(the end of the session)", o.Rejected(err), false)
	})

	simulate(t, db, "Abort fails the next statement with its cause", func(t *testing.T, o *owner) {
		o.watch()
		o.Abort(errors.New("the locks are unknown"))
		expect.Error(t, o.run("SELECT"), "fetch: the locks are unknown")
	})

	simulate(t, db, "a shutdown interrupts a running statement", func(t *testing.T, o *owner) {
		ctx, cancel := context.WithTimeout(t.Context(), time.Millisecond)
		defer cancel()
		t.Cleanup(o.StartWatchdog(ctx))
		o.wire.delay(2 * time.Millisecond)
		expect.Error(t, o.run("SELECT"), "fetch: ")
	})

	simulate(t, db, "a shutdown leaves an idle connection usable, to release the lock", func(t *testing.T, o *owner) {
		ctx, cancel := context.WithCancel(t.Context())
		end := o.StartWatchdog(ctx)
		cancel()
		synctest.Wait()
		end()
		expect.NoError(t, o.Queries.ReleaseAll(t.Context()))
	})

	simulate(t, db, "writes discard the cached plans once a second", func(t *testing.T, o *owner) {
		o.watch()
		discardsAfter := func(d time.Duration) int {
			pass(d)
			expect.NoError(t, o.RunWrite(t.Context(), "write", o.Queries.ReleaseAll))
			return o.wire.count("DISCARD PLANS")
		}
		expect.MustEqual(t, "discards after the first write", discardsAfter(0), 1)
		expect.MustEqual(t, "discards within a second", discardsAfter(time.Second-1), 1)
		expect.MustEqual(t, "discards after a second", discardsAfter(1), 2)
		o.faults.FailEach(t, func() error {
			pass(time.Second)
			return o.RunWrite(t.Context(), "write", o.Queries.ReleaseAll)
		})
	})
}
